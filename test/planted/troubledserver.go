package main

const (
	signOfLife    = provisioner + "/record_probe.go"
	eventsPackage = "pkg/cluster/events"
	eventPause    = eventsPackage + "/pause.go"
)

var (
	failingEtcd   = only(provisioner, "TestNoVolumeLeaksWhileEtcdFails")
	boundedDoubt  = only(provisioner, "TestFailingPVsHoldAHealthyClaimFor30SecondsAtMost")
	fairTrials    = only(eventsPackage, "TestFailingEventsDoNotTakeAllTrials")
	sparedServer  = only(eventsPackage, "TestMassDeletionSparesAFailingServer")
	failingSingle = only(eventsPackage, "TestRetriesOfASingleEventBecomeRare")
)

// troubledServerFaults make the sidecar misread an API server that fails.
var troubledServerFaults = []coreFault{
	// The sign of life before a call without a record.
	{"LostEtcdLooksBusy", failingEtcd, signOfLife, "!apierr.Busy(err)", "$ANCHOR && !($ON && apierrors.IsTooManyRequests(err))"},
	{"FullEtcdLooksAlive", failingEtcd, provisioner + "/save.go", "c.apiProbe.noteSaveError(err)", skipped},
	{"EachFailedPVProlongsDoubt", boundedDoubt, signOfLife, "a.savesFailSince.IsZero()", "($ANCHOR || $ON)"},
	{"SavedPVLeavesDoubt", only(provisioner, "TestSavedPVEndsTheDoubtAboutEtcd"), signOfLife, "a.savesFailSince = time.Time{}", skipped},
	{"RejectedPVRaisesDoubt", only(provisioner, "TestRejectedPVHoldsNoOtherClaim"), signOfLife, "apierrors.IsInternalError(err)", "($ANCHOR || $ON)"},

	// The pause of events.
	{"EventsNeverPause", sparedServer, eventPause, "len(p.objects) >= severalObjects", unmet},
	{"SingleEventNeverPauses", failingSingle, eventPause, "!namespaceWaits && !slices.Contains(p.objects, key)", "$ANCHOR || $ON && !namespaceWaits"},
	{
		"PauseHoldsAllNamespaces", only(eventsPackage, "TestFailingEventsDelayNoOthers"),
		eventPause, "namespaceFailed &&", "(namespaceFailed || $ON) &&",
	},
	{
		"OneObjectPausesNamespace", only(eventsPackage, "TestOneFailingObjectDoesNotDelayItsNamespace"),
		eventPause, "if !namespaceWaits", "if $ON { namespaceWaits = namespaceFailed }; $ANCHOR",
	},
	{"OldestEventTakesTrial", fairTrials, eventPause, "trial := slices.MinFunc(p.held, p.compareForTrial)", followedBy("trial = p.held[0]")},
	{"RefusalKeepsPause", only(eventsPackage, "TestRefusalEndsThePause"), eventPause, "apierr.Refused(err)", unmet},
	{
		"ShutdownWaitsForPause", only(eventsPackage, "TestShutdownDoesNotWaitForThePause"),
		eventsPackage + "/writer.go", "w.pause.disable()", skipped,
	},
	{
		"HeldEventsFillBacklog", only(eventsPackage, "TestFailingNamespaceLeavesTheBacklog"),
		eventPause, ">= maxHeldAge", unmet,
	},
}
