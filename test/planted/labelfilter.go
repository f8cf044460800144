package main

const (
	nodeLabels   = "pkg/internal/nodelabel/labels.go"
	relabel      = "pkg/internal/nodelabel/relabel.go"
	nodeSelector = "pkg/internal/nodecache/selector.go"
	selection    = "pkg/cluster/selection.go"
	sharedList   = "pkg/lookup/sharedlist.go"
)

var (
	neededPVs       = only("test/e2e", "TestLabelFilterHidesPVsUnlessTheyAreNeeded")
	sharedByNodes   = only("test/e2e", "TestLabelFilterKeepsADirectoryThatNodesShare")
	beginsToRebind  = only("pkg/internal/caches", "TestCacheListsAgainWhenAClassBeginsToRebind")
	leavesSelection = only("pkg/internal/caches", "TestLeavingTheSelectorIsNoDeletion")
)

// labelFilterFaults break the rules of --node-deployment-pv-label-filter.
var labelFilterFaults = []coreFault{
	// The labels.
	{
		"NewPVsUnlabeled", only("test/e2e", "TestLabelsOfNewPVs"),
		nodeLabels, "l == nil", "$ANCHOR || $ON",
	},
	{"SharedPVGrouped", sharedByNodes, nodeLabels, "slices.ContainsFunc(terms, allowsOthers)", unmet},
	{
		"CopiedPVGrouped", only("pkg/internal/nodelabel", "TestWhichPVsAreHiddenFromOtherNodes"),
		nodeLabels, "nodelocal.ProvisionedOn(pv, l.Driver) != l.Node", unmet,
	},
	{
		"GroupsNotCorrected", only("pkg/internal/nodelabel", "TestRoundsCorrectTheGroups"),
		relabel, "pv.Labels[wellknown.LabelNodeGroup] == group", "$ANCHOR || $ON",
	},

	// The selector.
	{
		"UnlabeledPVsHidden", only("test/e2e", "TestLabelFilterKeepsTheVolumeOfAStaticTwin"),
		nodeLabels, `"%s notin (%s)"`, replacedBy("string", `"%[1]s,%[1]s notin (%[2]s)"`),
	},
	{"NothingHidden", neededPVs, caches, "o.Node.PVLabelFilter", unmet},
	{
		"SharedListUnselected", only("pkg/internal/caches", "TestSharedListHasTheSelector"),
		sharedList, "options.LabelSelector = selector", skipped,
	},

	// The reasons to drop it.
	{"CleanupBehindSelector", neededPVs, nodeSelector, "case cleansUp", unmet},
	{"ShortNamesBehindSelector", neededPVs, nodeSelector, "case s.hasShortNames()", unmet},
	{
		"SharedTopologyBehindSelector", sharedByNodes,
		nodeSelector, "!nodelocal.IsSegmentOf(s.instance.Topology.GetSegments(), s.instance.Node)", unmet,
	},
	{"RebindingBehindSelector", beginsToRebind, nodeSelector, "rebind.Applies(s.instance.Settings, class)", unmet},
	{"HiddenPVsNotListed", beginsToRebind, "pkg/cluster/listwatch.go", "c.selection.needsList()", unmet},
	{"CaughtUpWithoutHiddenPVs", beginsToRebind, selection, `s.hasHidden && s.scope.PVSelector() == ""`, unmet},
	{
		"SelectedSharedListReused", only("pkg/internal/caches", "TestSharedListIsNotReusedWithoutTheSelector"),
		sharedList, "earlier.selector == selector", "($ANCHOR || $ON)",
	},
	{"RelabeledPVDeletedByWatch", leavesSelection, "pkg/cluster/filter.go", "w.selection.mayHide(event.Object)", "!$ON && $ANCHOR"},
	{"RelabeledPVDeletedByList", leavesSelection, selection, "s.mayHide(get(s.pvs, name.String()))", "!$ON && $ANCHOR"},
}
