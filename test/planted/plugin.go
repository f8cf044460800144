package main

const (
	locate      = "pkg/plugin/locate"
	status      = "pkg/plugin/commands/status"
	waits       = "pkg/plugin/waits"
	reading     = undelete + "/read.go"
	seenProgram = locate + "/program.go"
	seenDriver  = undelete + "/driver.go"
	answering   = undelete + "/answer.go"
	protecting  = undelete + "/protect.go"
	reserving   = undelete + "/reserve.go"
	early       = undelete + "/early.go"
	doubting    = undelete + "/doubt.go"
	assigning   = locate + "/assign.go"
	evidence    = locate + "/evidence.go"
	impostors   = locate + "/impostors.go"
)

var (
	seenSidecar   = only(undelete, "TestPromiseRestsOnWhatIsSeenOfTheSidecar")
	everyList     = only(undelete, "TestForecastRestsOnEveryList")
	lateChange    = only(undelete, "TestChangeBetweenTheReadAndTheWrite")
	eachRead      = only(undelete, "TestEachReadFails")
	whatIsRead    = only(undelete, "TestWhatIsReadDecidesTheWrites")
	webhook       = only(undelete, "TestWebhookRevertsRetain")
	afterConflict = only(undelete, "TestTerminatingPVIsRecreatedAfterAConflict")
	earlyRetain   = only(undelete, "TestRetainComesBeforeTheClusterIsRead")
	lateRetain    = only(undelete, "TestRetainThatCameLate")
	apiError      = only(undelete, "TestAPIErrorDoesNotBlockARestartForGood")
	sameAnswer    = only("pkg/app", "TestSameObjectsGiveTheSameAnswer")
)

// pluginFaults are in what the plugin reads and prints, and in the redaction of Secrets.
var pluginFaults = []coreFault{
	// The commands deleted and undelete misjudge the sidecar.
	{"UnseenSidecarIsOurs", seenSidecar, seenProgram, "case l.RunsOurs(sidecars...)", "$ANCHOR || $ON && len(sidecars) == 0"},
	{"OriginalNotRecognized", seenSidecar, seenProgram, "case l.RunsOriginal(sidecars...)", unmet},
	{"UnseenDelayIsKnown", seenSidecar, seenProgram, "return serving", "if $ON && serving.DelayFlag == nil { serving.DelayFlag = new(time.Duration) }; $ANCHOR"},
	{"CommandOverridesSidecar", seenSidecar, reading, "survey := locate.Survey{", "if $ON { noFlags = s.callerOptions }; $ANCHOR"},
	{"TenantSidecarBelieved", seenSidecar, locate + "/inspect.go", "s.reviewAccess(ctx, inv.Sidecars...)", skipped},
	{"DeniedLeaderInspected", only(locate, "TestOnlyAnUndoubtedLeaderIsInspected"), locate + "/inspect.go", "leadership.isContested || deployed.access != accessPermitted", unmet},

	// A slow connection changes a verdict.
	{"LeasesJudgedLate", only(undelete, "TestListsTakeLongerThanALeaseLasts"), locate + "/inventory.go", "inv.LeasesAsOf = s.Clock", "if $ON { requested = time.Now() }; $ANCHOR"},
	{"NewPodJudgedLate", only(locate, "TestNewPodIsJudgedAsOfTheLeases"), locate + "/health_workload.go", "hasJustStarted := leadership.asOf", "if $ON { leadership.asOf = now }; $ANCHOR"},
	{"SilentReviewTimeout", only(status, "TestReviewThatTimesOutIsReported"), impostors, "ctx.Err() != nil", unmet},

	// The command explain shares its reads too eagerly.
	{
		"UnneededListIsUnknown", only("pkg/plugin/commands/explain", "TestListThatWasNotNeededIsNotUnknown"), "pkg/plugin/follow/reader.go",
		"r.isReadingAhead = true", skipped,
	},
	{
		"ClaimsReadAfterPVs", only("pkg/plugin/commands/explain", "TestClaimIsReadBeforeThePVs"), "pkg/plugin/commands/explain/reads.go",
		"locate.Together(listClaims, start(inv.classes))", "if $ON { _ = inv.listStorage(ctx) }; $ANCHOR",
	},

	// A sidecar is matched with the wrong driver, or the Lease of a real one is ignored.
	{"GuessDespiteFailedList", seenSidecar, assigning, "inv.Err() != nil", unmet},
	{"ContestedGuessAccepted", seenSidecar, assigning, "contenders[sidecar.Candidates[0]] == 1", "($ON || $ANCHOR)"},
	{"HiddenDriverIsNone", seenSidecar, assigning, "len(known) != 1 || !inv.sawAllDrivers()", unmet},
	{"DriverOfPVsUnknown", seenSidecar, assigning, "fromClasses := inv.driversWithClass()", "if $ON { others = nil }; $ANCHOR"},
	{"FirstNamedDriverChosen", seenSidecar, evidence, "len(inPodSpec) == 1", "$ANCHOR || $ON && len(inPodSpec) > 1"},
	{"SharedPodIsOneSidecar", seenSidecar, evidence, "sidecar.SharesPod()", unmet},
	{"LeaseOfAnyNamespaceHeld", seenSidecar, evidence, "lease.Namespace != d.LeaseNamespace()", unmet},
	{"SystemLeaseIgnored", seenSidecar, impostors, "return namespaces.Delete(metav1.NamespaceSystem)", "if $ON { return namespaces }; $ANCHOR"},
	{"ClaimedLeaseIgnored", seenSidecar, impostors, "sidecar.Pod.Namespace == lease.Namespace && sidecar", "$ON && sidecar.isLastHolderOf(lease) || $ANCHOR"},
	{"NamesakesLeaseIgnored", seenSidecar, impostors, "!isHeldByAny(lease, inv.Sidecars)", "($ON || $ANCHOR)"},

	// The snapshot of deleted and undelete lacks objects, or has outdated ones.
	{
		"BoundDuringReadIsReleased", only(undelete, "TestPVsThatAreNewerThanThePVCs"), reading,
		"slices.ContainsFunc(s.pvs, s.contradictsClaims)", unmet,
	},
	{"OldestDefaultClass", only(locate, "TestDefaultClass"), locate + "/classes.go", "c[newest].CreationTimestamp.Before(&c[name].CreationTimestamp)", unmet},
	{"VanishedPVForgotten", afterConflict, protecting, "pending := map[string]terminatingPV{}\n\tfor _, r := range requests {", "$ANCHOR if $ON { break }"},
	{"LateDeletionOfPVMissed", afterConflict, protecting, "u.collectTerminatingPVs(r, pending)\n\t\t\treturn", "if $ON { return u.retain(ctx, r) }; $ANCHOR"},
	{"NodesNotRead", everyList, reading, "s.readNodes(ctx, c)", skipped},
	{"GuardsLackAttachments", everyList, seenDriver, "d.objects = lists.Objects(", "if $ON { lists.Attachments = nil }; $ANCHOR"},
	{"LocalClockDecides", seenSidecar, undelete + "/connect.go", "{ return c.clock.At(", "{ if $ON { return time.Now() }; return c.clock.At("},

	// A read that has failed counts as an answer.
	{
		"FailedClassReadConfirms", lateChange, reserving,
		"classes, err = locate.ReadClasses(ctx, u.client)", "$ANCHOR; if $ON { err = nil }",
	},
	{"UnreadAttachmentStays", eachRead, protecting, "err == nil && len(live) == 1", "$ON && err != nil || $ANCHOR"},
	{"UnreadClassesAreNone", eachRead, reading, "// The lists were read at the same time", "if $ON { s.inventory.ClassesErr = nil }\n$ANCHOR"},
	{
		"RestartAfterFailedRead", only(undelete, "TestRestartTakesNoStepAfterAFailedRead"), undelete + "/refresh.go",
		"err := next.readClaims(ctx, c); err != nil", unmet,
	},
	{
		"OldDeadlineKept", only(undelete, "TestSecondRunKnowsOfAShortenedDelay"), reserving,
		"p.safety = doubtful", "if $ON { return doubtful.doubt }; $ANCHOR",
	},

	// The command undelete overlooks what the response to a write says.
	{"RevertedRetainBelieved", webhook, protecting, "u.reverted.Insert(v.pv.Name)", skipped},
	{"RetainLostInReservation", webhook, reserving, "!isRetainOnlyADryRun", unmet},
	{"RecreationWithoutRetain", webhook, protecting, "deleteguard.Retains(v.pv) && failures[r] == nil", "($ON || deleteguard.Retains(v.pv)) && failures[r] == nil"},
	{"EndlessConflictSucceeds", lateChange, undelete + "/undeleter.go", "err := attempt()", "$ANCHOR; if $ON && n == maxAttempts { return nil }"},
	{
		"UncreatedClaimIsBound", only(undelete, "TestPVCThatCannotBeCreatedIsNoSuccess"), reserving,
		"Create(ctx, claim, opts); err != nil", unmet,
	},

	// It sets Retain too late, or too early.
	{"NoEarlyRetain", earlyRetain, answering, "u.retainEarly(ctx, selectClaims(o.flags, claims))", skipped},
	{"EarlyRetainOfTerminatingPV", earlyRetain, early, "v.pv.DeletionTimestamp != nil", unmet},
	{"EarlyRetainOfReleasedPV", earlyRetain, early, "v.state == terminating", "($ON || $ANCHOR)"},
	{"EarlyRetainOfStandIn", earlyRetain, early, "v.mustStayUnchanged()", "($ANCHOR && !$ON)"},
	{"EarlyRetainOfForgedName", earlyRetain, early, "selected.includes(deleteguard.ClaimOf(pv))", "($ON || $ANCHOR)"},

	// It loses a doubt, or has one without a reason.
	{"RetainEndsDoubt", only(undelete, "TestReceiptDecidesAfterRetain"), doubting, "case deleteguard.Retains(v.pv):", `$ANCHOR if $ON { return "" }`},
	{"AnyAttachmentEndsDoubt", lateRetain, doubting, "v.isDetachCertainlyAwaited()", "($ON || $ANCHOR)"},
	{"LateRetainBelieved", lateRetain, doubting, "write == nil ||", "$ON || $ANCHOR"},
	{"RollbackDoubted", lateRetain, doubting, "!write.Time.After(since)", unmet},
	{"AttachedRescueDoubted", lateRetain, doubting, "v.mayBeErasedByRival()", "($ON || $ANCHOR)"},
	{"RecreationEndsDoubt", lateRetain, undelete + "/recreate.go", "u.keepDoubt(ctx, v, u.doubtAbout(v))", skipped},
	{"RestartHidesDoubt", only(undelete, "TestDoubtOutlastsTheBinding"), undelete + "/restart_report.go", "res.Doubt = e.rescue.remainingDoubt(p)", skipped},
	{"EndedDoubtStays", apiError, undelete + "/plan.go", "s.needsNewReceipt(p)", unmet},
	{"BriefErrorIsDoubt", apiError, undelete + "/undeleter.go", "err == nil || isPermanent(err)", "$ON || $ANCHOR"},
	{"DelayNeverConfirmed", apiError, doubting, "!v.receipt().Released.IsZero()", unmet},
	{"DeletionAdvisedWithoutRetain", only(undelete, "TestEndOfADoubtIsAdvisedOnlyWithRetain"), undelete + "/outlook.go", "!isKept", unmet},
	{"AdviceInEachResult", only(undelete, "TestJSONGrowsWithTheNumberOfPVCs"), undelete + "/ownsteps.go", "isOneSmallGroup ||", "$ON || $ANCHOR"},

	// It overlooks a wrong argument.
	{"WrongNameSucceeds", whatIsRead, answering, "return report, errors.Join(", "if $ON { wrongNames = nil }; $ANCHOR"},
	{"WrongNameGetsAdvice", only(undelete, "TestWrongNameChangesTheAdvice"), answering, "hasUnresolved: wrongNames != nil", unmet},
	{"RestartSkipsWrongName", whatIsRead, answering, "for i := range o.requests {", "if $ON { o.requests = resolved }; $ANCHOR"},
	{"PVOfOtherNamespaceTaken", whatIsRead, answering, "o.flags.Namespace != claim.Namespace", unmet},

	// A text changes from run to run.
	{
		"HeldSpaceOfAnyPVC", sameAnswer, status + "/deletions.go",
		"for _, object := range pending {", "if $ON { pending = slices.Collect(maps.Values(maps.Collect(slices.All(pending)))) }; $ANCHOR",
	},
	{
		"HeldSpaceInAnyUnit", sameAnswer, waits + "/space.go",
		"slices.Sorted(maps.Keys(pvs))", "(map[bool][]string{false: $ANCHOR, true: slices.Collect(maps.Keys(pvs))})[$ON]",
	},
	{
		"CrashSafeCauseOfAnyPVC", sameAnswer, status + "/crashsafety.go",
		"cmp.Compare(last.Message, event.Message)", "map[bool]int{false: $ANCHOR}[$ON]",
	},

	{
		"TokenInSuggestedCommand", only("pkg/plugin/query", "TestNoFormatRepeatsACredential"), "pkg/plugin/query/commandline.go",
		"value := flag.Value.String()", "$ANCHOR; if $ON { return value }",
	},
	{
		"SecretAfterBrokenEscape", only("pkg/driver", "FuzzRedact"), "pkg/driver/redact.go",
		"var forms [][]byte", "if $ON { return [][]byte{[]byte(text)} }; $ANCHOR",
	},
}
