package main

// fault is something that a build does wrong while faultVariable has its name.
type fault struct {
	name string
	// suites are tried in their order until a test fails.
	suites []suite
	// shortcuts plant it, unless it is a deletion guard that is off.
	shortcuts []shortcut
}

func (f fault) String() string { return f.name }

// shortcut makes a function return at once.
type shortcut struct{ pkg, function, result string }

// suite is some tests of a package, as a pattern of -run.
type suite struct{ pkg, tests string }

const (
	faultVariable = "PLANTED_FAULT"

	e2e          = "test/e2e"
	sweep        = "test/sweep"
	provisioner  = "pkg/controllers/provisioner"
	deleter      = "pkg/controllers/deleter"
	capacity     = "pkg/controllers/capacity"
	cloneProtect = "pkg/controllers/cloneprotect"
	sharing      = provisioner + "/internal/sharing"
	guardTable   = "pkg/provisioning/deleteguard"
	tracker      = "pkg/cluster/deletions"
	operations   = "pkg/cluster/operations"
	election     = "pkg/cluster/election"
)

var (
	stories       = suite{"test/duel", "^TestStories$"}
	rebindStories = suite{"test/duel", "^TestRebindStories$"}
)

// otherFaults are those beside the deletion guards. Each begins with the cheapest test that is meant to catch it.
var otherFaults = []fault{
	// The sidecar writes no operation to a Lease.
	{"NoRecord", []suite{window("RecordSurvivesKill"), {e2e, "^TestRecordOfABoundVolumeIsShownAsFinished$"}, stories}, []shortcut{
		{provisioner, "admitFirstCall", "provisioning.Recorded{}"},
		{provisioner, "rewriteRecord", "provisioning.Recorded{}"},
	}},
	// It creates a volume while the driver deletes its directory.
	{"CreateBesideDeletion", []suite{{e2e, "^TestNewClaimsKeepTheirDirectoriesAfterDeleteAndApply$/within"}, stories}, []shortcut{
		{sharing, "MayCreate", "true"},
	}},
	// It repeats the request of a deleted claim in a directory that another claim may have.
	{"OrphanReplayed", []suite{{e2e, "^TestReplayDoesNotOverwriteTheFilesOfANewClaim$"}, stories}, []shortcut{
		{sharing, "EndOfOrphan", "nil"},
	}},
	// It rebinds a volume that is still Bound.
	{"ReboundBeforeRelease", []suite{{e2e, "^TestRebindWaitsForTheRelease$"}}, []shortcut{
		{"pkg/provisioning/rebind", "awaitsRelease", "false"},
	}},
	// It calls DeleteVolume without the mark, so another process can rebind the volume.
	{"DeletionNotMarked", []suite{{e2e, "^TestDelayEndsWhileAnotherProcessRebinds$"}, rebindStories}, []shortcut{
		{deleter, "markDeletion", "judged.pv, nil"},
	}},
	// It rebinds a volume that is older than its namespace.
	{"ReboundToAnotherTenant", []suite{{e2e, "^TestVolumeIsNotGivenToANamespaceThatWasCreatedAgain$"}, rebindStories}, []shortcut{
		{"pkg/provisioning/rebind", "ChecksNamespace", "false"},
	}},
	// It rebinds a claim while kube-controller-manager still looks for an Available volume.
	{"ReboundBeforeHandover", []suite{{provisioner, "^TestRebindLetsAnAvailableVolumeWin$"}}, []shortcut{
		{"pkg/provisioning/rebind", "AwaitsHandover", "false"},
	}},
	// It leaves the annotation with which kube-controller-manager offers the volume to any claim.
	{"ReservationCleared", []suite{{e2e, "^TestEarlierVolumeStaysReservedWhenTheBinderChoosesAnother$"}}, []shortcut{
		{"pkg/provisioning/rebind", "keepReserved", "nil"},
	}},
	// It passes over a volume that an administrator has restored into a newer namespace.
	{"RestoredVolumePassedOver", []suite{{provisioner, "^TestRebindWaitsForAVolumeThatWasRestoredIntoTheNamespace$"}}, []shortcut{
		{"pkg/provisioning/rebind", "changedInThisNamespace", "false"},
	}},
	// It lets a copied opt-out count after the volume was restored.
	{"OptOutLasts", []suite{{provisioner, "^TestRebindOffersAVolumeAgainThatWasRestoredByHand$"}}, []shortcut{
		{"pkg/provisioning/rebind", "hasStaleOptOut", "false"},
	}},
	// It gives the kept volume to a claim that a backup is restored into.
	{"RestoreOverwrites", []suite{{provisioner, "^TestRebindLeavesOutAClaimThatIsFilledFromElsewhere$"}}, []shortcut{
		{"pkg/provisioning/rebind", "isFilledElsewhere", "false"},
	}},
	// It gives a claim the volume of another one when the driver cuts names.
	{"TakenVolumeSaved", []suite{{e2e, "^TestClaimsDoNotShareAVolumeWhenTheDriverCutsNames$"}, stories}, []shortcut{
		{sharing, "WithholdIfTaken", "nil"},
	}},

	// A late deletion trusts the caches.
	unit("CachesNotChecked", deleter, "TestLateDeletionSeesWhatALaggingWatchHides", shortcut{deleter, "awaitRecent", "nil"}),
	// After a second, it deletes although the cache still has the volume's PVC.
	unit("ClaimLagNotAwaited", deleter, "TestCopyOfAClaimBehindALaggingWatchKeepsTheVolume", shortcut{deleter, "claimLags", "false"}),
	// A node relies on seeing a PVC go that it has never cached.
	unit("UncachedClaimAssumedGone", deleter, "TestNodeChecksItsCachesForAVolumeThatItHasNotProvisioned",
		shortcut{deleter, "mayNotCacheClaim", "false"}),
	// It trusts the caches however long an attempt has taken.
	unit("SlowAttemptGoesOn", deleter, "TestSlowAttemptStartsOverOnce", shortcut{deleter, "hasOutlastedCheck", "false"}),
	// It waits forever for a dead watch.
	unit("DeadWatchStays", deleter, "TestCheckOfTheCachesEnds", shortcut{"pkg/cluster", "restartWatch", ""}),
	// A recreated PVC gets the old files while a lagging watch holds their deletion.
	unit("DeletionNotExpected", deleter, "TestRecreatedClaimWaitsWhileTheWatchHoldsTheDeletion", shortcut{tracker, "Expect", ""}),
	// It leaves no trace of its DeleteVolume calls.
	unit("CallNotStamped", deleter, "TestOnlyAVolumeThatANewClaimCanGetIsStamped", shortcut{deleter, "stampDeletion", "nil"}),
	// A new process ignores the calls that its predecessor has stamped.
	unit("StampIgnored", provisioner, "TestClaimWaitsForAStampedCallAfterARestart", shortcut{tracker, "Inherit", ""}),
	// It forgets a stamp if the PV is removed before a new PVC comes.
	unit("StampForgotten", deleter, "TestNewProcessHonorsAStampWhateverHasChanged", shortcut{deleter, "inheritStamp", ""}),
	// Each stamp ends the backoff of a failing deletion.
	unit("StampSkipsBackoff", deleter, "TestStampDoesNotSkipTheBackoff", shortcut{deleter, "isOnlyStamped", "false"}),
	// A PVC waits for a call that another process has seen succeed.
	unit("ConfirmedCallHolds", deleter, "TestRemovalOfAStampedPV", shortcut{deleter, "endStampIfDeleted", ""}),
	// undelete calls the data safe after a DeleteVolume call.
	unit("SentDeletionOverlooked", undelete, "TestUndeleteAfterDeleteVolumeWasSent", shortcut{undelete, "deletionSent", "false"}),
	// A hand-written NFS PV protects nothing without a delete delay.
	unit("OwnDirectoryErased", deleter, "TestStaticNFSVolumeProtectsAnOwnDirectoryUnderAnotherNameOfItsServer",
		shortcut{guardTable, "heedsStaticNFS", "f.HadDelay()"}),
	// A Failed NFS PV blocks a deletion forever.
	unit("FailedNFSVolumeBlocks", deleter, "TestStaticNFSVolumeProtectsAnOwnDirectoryWithoutADelay",
		shortcut{guardTable, "isWantedStaticNFS", "true"}),
	// It takes a missing PV for one that has never existed.
	unit("OutdatedRecordTrusted", provisioner, "TestHistoryDecidesAboutARecoveredVolume",
		shortcut{provisioner, "askHistory", "history.Never"}),
	// Its records lack the versions of the caches.
	unit("VersionsNotRecorded", operations, "TestVersionsFollowTheWritesAndCauseNone", shortcut{operations, "withVersions", "e.content"}),
	// After a restart of the API server, it assumes that the PV has never existed.
	unit("EtcdNotAsked", "pkg/cluster/history", "TestExisted", shortcut{"pkg/cluster/history", "askEtcd", "false, nil"}),
	// It believes a watch that may lag, although the API server is slow and etcd can't tell.
	unit("SlowHistoryTrusted", "pkg/cluster/history", "TestExisted", shortcut{"pkg/cluster/history", "doubtAboutWatchCache", "nil"}),
	// It believes such a watch although the PVC names the volume.
	unit("NamedVolumeOverlooked", "pkg/cluster/history", "TestExisted", shortcut{"pkg/cluster/history", "namesVolume", "false"}),
	// It asks nothing about a volume that was never bound to its PVC.
	unit("UnboundVolumeNotAsked", provisioner, "TestHistoryDecidesAboutARecoveredVolume",
		shortcut{"pkg/provisioning", "MayBeOutdated", "op.recordUnchecked && op.MayHaveBeenBound(claim)"}),
	// It deletes a volume whose history is lost.
	unit("LostHistoryErases", provisioner, "TestHistoryDecidesAboutARecoveredVolume", shortcut{"pkg/provisioning", "MayHaveBeenBound", "false"}),
	// It keeps such a volume although its PVC has never had it.
	unit("LostHistoryKeepsAll", provisioner, "TestHistoryDecidesAboutARecoveredVolume", shortcut{"pkg/provisioning", "MayHaveBeenBound", "true"}),
	// It repeats an unattended clone over the files that a user may have retained.
	unit("UnattendedCopyReplayed", provisioner, "TestHistoryDecidesAboutARecoveredVolume",
		shortcut{"pkg/provisioning", "mayOverwrite", "false"}),
	// It serves a PVC whose class has been deleted.
	unit("CallWithoutClass", provisioner, "TestClaimWaitsForItsDeletedClass", shortcut{provisioner, "missingClass", "nil"}),
	// A crash forgets the cleanup of a volume without a PV.
	unit("CleanupNotRecorded", provisioner, "TestCrashesDoNotForgetARunningCleanup",
		shortcut{provisioner, "recordCleanup", "func(bool, error) {}"}),
	// The record of that cleanup ends with its operation.
	unit("CleanupEndsWithOperation", provisioner, "TestRunningCleanupOutlastsItsOperation",
		shortcut{operations, "keepUntil", "time.Time{}"}),
	// It calls the driver although neither a Lease nor a PV can be written.
	unit("NoSignOfLife", provisioner, "TestNoVolumeLeaksWhileTheAPIServerIsAway", shortcut{provisioner, "needsSignOfLife", "false"}),
	// It keeps waiting for its record after another process has saved the PV.
	unit("RecordAwaitedBesidePV", provisioner, "TestCachedPVEndsTheWaitForTheRecord", shortcut{provisioner, "stopRecordWait", ""}),
	// It wants the same Lease as its rivals again and again.
	unit("LowestLeaseAfterALoss", operations, "TestNumbersAreRandomAfterALeaseIsLost", shortcut{operations, "areContended", "false"}),
	// After a reboot, it waits for the whole duration of its own Lease.
	unit("RebootNotRecognized", election, "TestLeaseFromBeforeARebootExpiresEarly", shortcut{election, "heldBeforeReboot", "false"}),
	// It takes the Lease of a living twin without waiting for its next renewal.
	unit("TwinNotAwaited", election, "TestLivingTwinKeepsItsLease", shortcut{election, "renewalOverdueAt", "time.Time{}"}),

	// The sweep must notice each of these.
	{"DeletedHandleSaved", []suite{window("HandleBeingDeleted")}, []shortcut{{sharing, "CheckNotDeleted", "nil"}}},
	{"CachesNotAskedAgain", []suite{window("CachesHaveLastWord")}, []shortcut{{deleter, "cachesStillPermit", "true"}}},
	{"MarkNotAwaited", []suite{window("CacheShowsMark")}, []shortcut{{deleter, "awaitMark", "true"}}},
	{"VanishedPVNotReported", []suite{window("VanishedPVReported")}, []shortcut{{deleter, "reportVanished", ""}}},
	inSweep("ClassFromCache", "ClassIsRead", shortcut{deleter + "/internal/protector", "LiveClass", "p.cache.Class(pv.Spec.StorageClassName), nil"}),
	{"NoCatchingUp", []suite{failedReads}, []shortcut{{"pkg/cluster", "CaughtUp", "true"}}},
	inSweep("CachedClaimIgnored", "CacheShowsRemoval", shortcut{deleter, "cacheHasClaim", "false"}),
	inSweep("AttachedVolumeErased", "AttachmentHolds", shortcut{guardTable, "detached", "Verdict{}"}),
	inSweep("NamedVolumeErased", "NamingPVCHolds", shortcut{deleter, "othersAsking", "nil"}),
	inSweep("MountedDirectoryErased", "NFSVolumeHolds", shortcut{guardTable, "keepOrAwait", "Verdict{}"}),
	inSweep("FailedCallNotRetried", "FailedCallIsRetried", shortcut{provisioner, "requeue", "loop.Done()"}),
	inSweep("RebindingOff", "Rebinds", shortcut{"pkg/provisioning/rebind", "Enabled", "false"}),

	inSweep("OldClassStays", "RefusedClass", shortcut{capacity, "deleteIfOfEarlierClass", "nil"}),
	inSweep("ReplacementLeavesGap", "ReplacedClass", shortcut{capacity, "awaitReplacement", ""}),
	inSweep("DeadOwnerSet", "ReplacedOwner", shortcut{capacity, "ownerFor", "c.cfg.Owner"}),
	inSweep("DuplicateStays", "DuplicateObject", shortcut{capacity, "surplus", "nil"}),
	inSweep("VolumeAwaitsPoll", "VolumeShows", shortcut{capacity, "refreshReachable", ""}),
	inSweep("EachPollWrites", "PollFindsChange", shortcut{capacity, "equal", "false"}),

	inSweep("SourceNotProtected", "CloneHoldsSource", shortcut{provisioner + "/internal/sources", "protectClaim", "nil"}),
	inSweep("SourceReleasedEarly", "CloneHoldsSource", shortcut{cloneProtect, "isHeld", "false, loop.Done()"}),
	inSweep("SourceNeverReleased", "CloneHoldsSource", shortcut{cloneProtect, "enqueue", ""}),
	inSweep("CopiedVolumeErased", "CloneHoldsVolume", shortcut{guardTable, "clonesFinished", "Verdict{}"}),
	inSweep("SecondRestoreUnseen", "RestoreHoldsSnapshot", shortcut{"pkg/controllers/shared/protection", "Hold", "Hold{}, nil"}),
	inSweep("SnapshotNeverReleased", "RestoreHoldsSnapshot", shortcut{"pkg/controllers/shared/protection", "ReleaseSnapshot", "Hold{}, nil"}),

	inRestart("HeldVolumeNotRetained", "retainEndangered", "step{}"),
	inRestart("InterimNotRetained", "retainInterim", "step{}"),
	inRestart("BinderNotAwaited", "awaitAvailable", "step{}"),
	inRestart("BindingNotAwaited", "awaitClaim", "step{}"),
	inRestart("ClaimNotRecreated", "restoreClaim", "step{}"),
	inRestart("UIDNotChecked", "checkUID", "nil"),
	inRestart("WritesForAnotherUID", "hasWrongUID", "false"),
	inRestart("RefusalsIgnored", "rulesFor", "nil"),
	inRestart("OtherDeletedIgnored", "deletedCompanionCause", `""`),
	inRestart("OtherRecreatedIgnored", "recreatedCompanionCause", `""`),
	inRestart("OwnedClaimIgnored", "ownedClaimCause", `""`),
	inRestart("TemplateIgnored", "templateMisfitCause", `""`),
	inRestart("BarePodDeleted", "unreplacedPodCause", `""`),
	inRestart("FinalizerIgnored", "foreignFinalizerCause", `""`),
	inRestart("DeadNodeIgnored", "stuckPodCause", `""`),
	inRestart("NoTurns", "isServing", "false"),
	inRestart("ReadyNotAwaited", "blockers", "nil"),
	inRestart("MissingReplicaIgnored", "missingReplicas", "nil"),
	inRestart("NoGroups", "groups", "slices.Collect(slices.Chunk(plans, 1))"),
	inRestart("RestoredReceiptTrusted", "lastRestart", "v.receipt().Restart"),
	inRestart("ManagersNotRestored", "lacksManagers", "false"),
	inRestart("GoneCompanionIgnored", "awaitsRescue", "false"),
	inRestart("AttachmentIgnored", "awaitsDetach", "false"),
	inRestart("DetachNotNoticed", "isStillAttached", "true"),
	inRestart("UnknownFinalizerRemoved", "checkRemovable", "nil"),
	inRestart("MissingClaimRefIgnored", "hasLostClaimRef", "false"),
	inRestart("EarlierReplicaIgnored", "earlierReplicaCause", `""`),
	inRestart("CloneIgnored", "cloneSourceCause", `""`),
	inRestart("CloneFinalizerNotAwaited", "awaitCloneRelease", "step{}"),
	inRestart("VolumesNotReadAgain", "dependencies", "nil"),
	inRestart("NewcomerNotProtected", "adoptionPatch", "nil"),
	inRestart("OtherVolumeAdopted", "isSameVolume", "true"),
	inRestart("VolumeVanishes", "vanishesWithRetain", "false"),
	inRestart("VanishingNamesakeIgnored", "unprotectedVolumeCause", `""`),
	{
		"CollectorIgnored", []suite{{"pkg/plugin/commands/deleted", "."}},
		[]shortcut{{"pkg/provisioning/retention", "MayBeCollected", "false"}},
	},
	inRestart("UnreadableAttachmentsIgnored", "mayAwaitDetach", "false"),
	{"SignalsNotHeld", []suite{{e2e, "^TestUndeleteRecreatesATerminatingVolume$"}}, []shortcut{{"pkg/plugin/commands/deleted", "holdSignals", "func() {}"}}},
}

// inSweep returns a fault that one of the sweep's known cases must catch.
func inSweep(name, safeguard string, s shortcut) fault {
	return fault{name, []suite{window(safeguard)}, []shortcut{s}}
}

// inRestart returns a fault in the decision of undelete --restart. The property test gets the first chance to catch it.
func inRestart(name, function, result string) fault {
	const pkg = "pkg/plugin/commands/deleted"
	return fault{name, []suite{{pkg, "^TestRestartInRandomNamespaces$"}, {pkg, "."}}, []shortcut{{pkg, function, result}}}
}

// guardOff returns the fault that the guard of this name lets each volume pass.
func guardOff(name string) fault {
	return fault{name: name, suites: []suite{
		{e2e, "^TestGuardKeepsTheVolume$/^" + name + "$"},
		// Some states last only an instant on a real control plane.
		{deleter, "."},
		{guardTable, "."},
		stories,
	}}
}

// additions are files that join a package, by its directory. They turn the guards off, whichever the table has. The
// conditions of package volume are rows of the table, and are also asked on their own.
var additions = map[string]string{
	guardTable: `package deleteguard

import "os"

func init() {
	for i, g := range guards {
		switch os.Getenv("` + faultVariable + `") {
		case g.kind:
			guards[i].judge = func(*PVFacts) Verdict { return Verdict{} }
		case "` + listGuards + `":
			os.Stdout.WriteString(g.kind + "\n")
			if i == len(guards)-1 {
				os.Exit(0)
			}
		}
	}
}
`,
	"pkg/volume": `package volume

import (
	"os"

	corev1 "k8s.io/api/core/v1"
)

func init() {
	for i, check := range deletionChecks {
		if os.Getenv("` + faultVariable + `") == check.Type {
			deletionChecks[i].Passes = func(*corev1.PersistentVolume) bool { return true }
		}
	}
}
`,
}

// listGuards is the value of faultVariable with which the build prints the names of the guards.
const listGuards = "list"

// unit returns a fault that one unit test catches.
func unit(name, pkg, test string, planted shortcut) fault {
	return fault{name, []suite{only(pkg, test)}, []shortcut{planted}}
}
