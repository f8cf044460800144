package main

const (
	reuse     = "pkg/provisioning/reuse.go"
	passwords = "pkg/provisioning/passwords.go"
	codec     = "pkg/cluster/operations/codec.go"
)

var (
	importKept     = only(provisioner, "TestImportedVolumeThatNoClaimGotIsKept")
	classAndClaim  = only(provisioner, "TestClassAndClaimThatGoTogetherLeakNothing")
	classReturns   = only(provisioner, "TestReturnOfTheClassEndsTheWait")
	passwordInCall = only(provisioner, "TestMountPasswordSurvivesACrash")
)

// keepingOperationFaults break the rules that keep the data and the passwords of unfinished volumes.
var keepingOperationFaults = []coreFault{
	// Imported volumes and failed copies.
	{"ImportErased", importKept, reuse, "case importsVolume(parameters)", unmet},
	{"EmptyImportKept", only(provisioner, "TestEmptyImportParameterImportsNothing"), reuse, `value != ""`, "($ANCHOR || $ON)"},
	{"ImportAdvisedAway", importKept, "pkg/provisioning/report.go", "importsVolume(plan.Request.GetParameters())", unmet},
	{"RetainedCopyErased", only(provisioner, "TestFailedCopy/after_a_crash"), judge, "case l.Orphaned", "case !$ON && l.Orphaned"},
	{"NeededCopyKept", only(provisioner, "TestFailedCopy/still_needed"), judge, "l.Orphaned", "($ANCHOR || $ON)"},
	{"OwnCopyKept", only(provisioner, "TestFailedCopy/without_a_crash"), judge, "l.Operation.Recovered", "($ANCHOR || $ON)"},
	{"UnretainedCopyKept", only(provisioner, "TestFailedCopy/without_Retain"), judge, "plan.ClassRetains()", "($ANCHOR || $ON)"},

	// The wait for a deleted class.
	{
		"RepeatAfterLostClass", only(provisioner, "TestClaimThatHasWaitedForItsClassKeepsTheVolume"),
		openStep, "&& hasWaitedForClass", unmet,
	},
	{"ShortWaitForClassCounts", classAndClaim, openStep, "hasWaitedForClass :=", "$ANCHOR $ON && !op.classMissingSince.IsZero() ||"},
	{"OrphanWaitsForClass", classAndClaim, openStep, "in.Standing != Orphaned", "($ANCHOR || $ON)"},
	{"LostClassUnseen", only(provisioner, "TestWaitForAClassCountsFromItsDeletion"), provisioner + "/watch.go", "c.queueOperationsOf(old)", skipped},
	{
		"WaitForNodeHidesLostClass", only(provisioner, "TestWaitForAClassCountsWithoutANode"),
		provisioner + "/node.go", "WithClass(class)", "WithClass(map[bool]*storagev1.StorageClass{false: class, true: {}}[$ON])",
	},
	{
		"ReturnedClassKeepsWait", classReturns,
		openStep, "(s.classMissingSince, in.classMissing", "(s.classMissingSince, (in.classMissing || $ON && !s.classMissingSince.IsZero())",
	},
	{"ReturnedClassUnseen", classReturns, openStep, "isClassBack :=", "$ANCHOR !$ON &&"},
	{"OtherClassCountsAsBack", only(provisioner, "TestOtherClassOfThatNameDoesNotEndTheWait"), openStep, "!in.Changed", "($ANCHOR || $ON)"},

	// The Secret of a deletion.
	{"RetryReusesSecret", only(provisioner, "TestDeletionOutlastsAnOutdatedSecret"), deleter + "/retry.go", "s.hasFailed = true", skipped},

	// The passwords of mount options.
	{
		"PasswordInRecordedPV", passwordInCall,
		codec, "op.PersistentVolume.MountOptions = mountoption.WithoutPasswords(op.PersistentVolume.MountOptions)", skipped,
	},
	{"PasswordInRecordedRequest", passwordInCall, passwords, "return withMountFlags(req, mountoption.WithoutPasswords)", "if $ON { return req }; $ANCHOR"},
	{"CallLacksPassword", passwordInCall, passwords, "restored.Request = withMountFlags(p.Request, restore)", skipped},
	{
		"PVLacksPassword", only(provisioner, "TestMountPasswordSurvivesACrashAndALostNode"),
		passwords, "restored.Class.MountOptions = options", skipped,
	},
	{
		"KnownPasswordReplaced", only(provisioner, "TestOrphanWithoutACrashRepeatsItsOwnMountPassword"),
		"pkg/base/mountoption/mountoption.go", "option != beginning", unmet,
	},
	{
		"ExplainLacksPassword", only(provisioner, "TestExplainKnowsTheMountPasswordOfTheNextCall"),
		"pkg/plugin/commands/explain/claim_operation.go", "recorded.Plan = recorded.Plan.WithPasswords(class.MountOptions)", skipped,
	},
	{
		"MountPasswordLogged", only("pkg/driver", "TestMountPasswordsAreRedacted"),
		"pkg/driver/redact.go", "values = append(values, flag, password)", skipped,
	},
}
