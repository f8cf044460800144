package main

const (
	appNode    = "pkg/app/node.go"
	appSidecar = "pkg/app/sidecar.go"

	electionMetrics = "pkg/cluster/election/metrics.go"
)

var (
	wiring      = only("pkg/app", "TestEachPartGetsItsInputs")
	ownClients  = only("pkg/app", "TestBackgroundWorkUsesItsOwnClients")
	nodeRemains = only("pkg/app", "TestNodeCleanupRemovesWhatANodeHasLeft")
	serverClock = only("pkg/app", "TestDelaysAreCountedByTheClockOfTheAPIServer")
	localClock  = replacedBy("*cluster.ServerClock", "{}")
	kubeconfig  = only("pkg/app", "TestKubeconfigReachesTheClients")
	twoElectors = only("pkg/cluster/election", "TestMetricsAreMergedWithThoseOfAnotherElector")
)

// replacedBy is the code for an expression of that type that has another value.
func replacedBy(typeName, value string) string {
	return "map[bool]" + typeName + "{false: $ANCHOR, true: " + value + "}[$ON]"
}

// followedBy is the code for a statement whose result is spoiled afterward.
func followedBy(statement string) string { return "$ANCHOR; if $ON { " + statement + " }" }

// wiringFaults cut, invert or cross a line that passes something to a part of the sidecar.
var wiringFaults = []coreFault{
	// The guards against data loss.
	{
		"InTreeHandlesUnknown", only("pkg/app", "TestBoundInTreePVProtectsItsDisk"),
		caches, "c.Handle = provisioning.HandleOf(settings.Driver, translator)", skipped,
	},
	{
		"NodeIgnoresAttachments", only("pkg/app", "TestAttachedVolumeIsNotErased"),
		caches, "settings.Capabilities.PublishUnpublish", "$ANCHOR && !($ON && o.Node.Enabled)",
	},
	{"DelayByLocalClock", serverClock, caches, "clients.Clock", localClock},

	// The safeguards that only the wiring connects.
	{"ForeignLeaderUnseen", only("pkg/app", "TestOperationsLearnOfAForeignLeader"), appElection, "leader.ForeignHolderSince(written)", unmet},
	{"OtherPodReplaced", only("pkg/app", "TestLeasesOfAnotherPodAreNotTakenOverEarly"), appElection, "c.SamePod = b.holder.Replaces", "$ANCHOR; if $ON { c.SamePod = func(string) bool { return true } }"},
	{"QueuesWithoutGate", wiring, appControllers, "parts.Gate = b.gate", skipped},
	{"DeleteTimeoutIgnored", wiring, appControllers, "parts.Deletions.Timeout = cmp.Or(work.Timeouts.Delete, work.Timeout)", skipped},
	{
		"SavesWaitForDeletions", only(sweep, "TestFailingDeletionsDoNotDelayASave"),
		caches, "reader.Topologies = index\n\t}", followedBy("reader.BeforeSaveClient = nil"),
	},

	// The node cleanup.
	{"CleanupWithoutDelay", nodeRemains, appNode, "b.settings.DeleteDelay", replacedBy("time.Duration", "0")},
	{"CleanupByLocalClock", serverClock, appNode, "b.clients.Clock", localClock},
	{
		"CleanupIgnoresClass", only("pkg/controllers/nodecleanup", "TestVolumeIsLeftAloneDuringTheDeleteDelayOfItsClass"),
		"pkg/controllers/nodecleanup/guards.go", "objects := deleteguard.Objects{", "if $ON { volume.Class = nil }; $ANCHOR",
	},
	{"CleanupSkipsInTree", nodeRemains, appNode, "b.settings.InTree", replacedBy("string", `""`)},
	{"LeasesNotSwept", nodeRemains, appNode, "sweepers := controllers{nodes, leases}", followedBy("sweepers = sweepers[:1]")},
	{"CapacityNotSwept", nodeRemains, appNode, "sweepers = append(sweepers, objects)", skipped},
	{"SweptInOtherNamespace", nodeRemains, appNode, "b.options.Environment.Namespace", replacedBy("string", "b.options.PodNamespace()")},

	// The flags and feature gates.
	{"RetryMaxIgnored", wiring, appControllers, "parts.Tracer = b.tracer", followedBy("parts.RetryMax = 300e9")},
	{"RenewDeadlineIgnored", wiring, appElection, "c.RenewDeadline = b.options.Election.RenewDeadline", followedBy("c.RenewDeadline = 10e9")},
	{"RetryPeriodIgnored", wiring, appElection, "c.RetryPeriod = b.options.Election.RetryPeriod", followedBy("c.RetryPeriod = 5e9")},
	{"CapacityQPSIgnored", wiring, settings, "c.Capacity = o.capacityLimits()", followedBy("c.Capacity.QPS = 10")},
	{"NodesGetCentralLimits", wiring, settings, "o.provisioningLimits()", replacedBy("cluster.Limits", "o.Connection.Limits")},
	{"CapacityThreadsIgnored", wiring, appControllers, "o.Workers", replacedBy("int", "1")},
	{"CloneThreadsIgnored", wiring, appControllers, "b.options.Work.CloneWorkers", replacedBy("int", "1")},
	{
		"NodeDelaysSwapped", wiring, settings, "Base: o.Node.BaseDelay, Max: o.Node.MaxDelay,",
		`Base: map[bool]time.Duration{false: o.Node.BaseDelay, true: o.Node.MaxDelay}[$ON],
		Max: map[bool]time.Duration{false: o.Node.MaxDelay, true: o.Node.BaseDelay}[$ON],`,
	},
	{"SecretsFromAnywhere", wiring, settings, "s := p.Settings", followedBy("s.DeletionSecretNamespaces = nil")},
	{"GrowthIgnored", wiring, settings, "s := p.Settings", followedBy("s.GrowToSourceSize = false")},
	{"ConversionNeverAllowed", wiring, settings, "s := p.Settings", followedBy("s.PreventModeConversion = true")},
	{"TopologyFlagsCrossed", wiring, settings, "s := p.Settings", followedBy("s.KeepNodeTopology = s.StrictTopology")},
	{"OperationsWithoutLabels", wiring, settings, "o.Election.Labels", replacedBy("map[string]string", "nil")},
	{"AttributesGateIgnored", wiring, caches, "gates.VolumeAttributesClass", "$ANCHOR || $ON"},
	{
		"DrainTimeoutIgnored", only("pkg/app", "TestWorkMayFinishWithinTheDrainTimeout"),
		appElection, "loop.Drain(stop, b.options.Work.DrainTimeout)", "loop.Drain(stop, map[bool]time.Duration{false: b.options.Work.DrainTimeout}[$ON])",
	},
	{"MasterIgnored", kubeconfig, settings, "a := cluster.Address{Master: c.Master, Context: c.Context, As: c.As}", followedBy(`a.Master = ""`)},
	{
		"PollIntervalIgnored", only(e2e, "TestCapacityFlagsReachTheController"),
		appControllers, "o := b.options.Capacity", "$ANCHOR; if $ON { o.PollInterval = 60e9 }",
	},
	{"AllowedZonesIgnored", only(e2e, "TestCapacityFlagsReachTheController"), appControllers, "o.RespectAllowedTopologies", unmet},
	{"LeaseLabelsIgnored", only(e2e, "TestLeaseAndHTTPFlagsTakeEffect"), appElection, "c := b.lease(b.settings.Driver)", "$ANCHOR; if $ON { c.Labels = nil }"},
	{"PprofIgnored", only(e2e, "TestLeaseAndHTTPFlagsTakeEffect"), appSidecar, "Pprof: o.Pprof", unmet},

	// The environment, the driver's capabilities, and the clients.
	{"EventsInOtherNamespace", wiring, appControllers, "env.AccountNamespace", replacedBy("string", "env.Namespace")},
	{
		"CapabilitiesCrossed", wiring, settings, "s.Capabilities = CapabilitiesOf(identity, gates)",
		followedBy("s.Capabilities.Modify = s.Capabilities.SingleNodeMultiWriter"),
	},
	{"SystemLeasesNotPaced", kubeconfig, settings, "clients.SharesElectionPriority", unmet},
	{"ElectionIsRateLimited", wiring, appElection, "c.DrainTimeout = b.options.Work.DrainTimeout", followedBy("c.Leases = b.clients.Core.CoordinationV1()")},
	{"CachesAreRateLimited", ownClients, caches, "if translator != nil {", "if $ON { c.Client = clients.Core }; $ANCHOR"},

	// The rest of the process.
	{"CatchUpNotStarted", wiring, appElection, "reading.Go(func() { b.informers.CatchUp(stop) })", skipped},
	{"GateIgnoresCaches", only("pkg/app", "TestGateIsShutWhileACacheIsAhead"), appElection, "b.informers != nil", unmet},
	{
		"LostLeaseUnseen", only("pkg/app", "TestProvisionerLearnsThatACallWouldNotBeSent"),
		appElection, "errors.Is(err, election.ErrLeaseLost)", unmet,
	},
	{"LeaseNotReadAhead", only("pkg/app", "TestLeaseIsReadBeforeTheCachesHaveSynced"), appElection, "leader.ReadAhead(ctx)", skipped},
	{"ElectionNotExpected", only("pkg/app", "TestElectionHasAMetricBeforeTheDriverConnects"), appSidecar, "setLock = election.ExpectElection()", skipped},
	{"MetricsNotRegistered", only("pkg/app", "TestHTTPServerHasAllMetrics"), appControllers, "parts.Registerer = b.registry", skipped},
	{
		"ElectionMetricsUnserved", only("pkg/app", "TestHTTPServerHasAllMetrics"), appSidecar,
		"processMetrics := election.WithMetrics(legacyregistry.DefaultGatherer)", followedBy("processMetrics = legacyregistry.DefaultGatherer"),
	},
	{"ElectorsNotMerged", twoElectors, electionMetrics, "f.GetName() == family.GetName()", unmet},
	{"SameSeriesTwice", twoElectors, electionMetrics, "slices.EqualFunc(m.GetLabel(), series.GetLabel(), sameLabel)", unmet},
	{"StandbyHidesLeader", twoElectors, electionMetrics, "value(series) > value(ours[i])", unmet},
	{
		"PanicEndsTheProcess", only("pkg/app", "TestPanicInClientGoIsCountedAndSurvived"),
		"pkg/app/command.go", "utilruntime.ReallyCrash = false", skipped,
	},
}
