package main

const (
	nodeLabels   = "pkg/cluster/nodelabel/labels.go"
	relabel      = "pkg/cluster/nodelabel/relabel.go"
	nodeSelector = "pkg/cluster/nodecache/selector.go"
	selection    = "pkg/cluster/selection.go"
	sharedList   = "pkg/cluster/lookup/sharedlist.go"
)

var (
	neededPVs       = only("test/e2e", "TestLabelFilterHidesPVsUnlessTheyAreNeeded")
	sharedByNodes   = only("test/e2e", "TestLabelFilterKeepsADirectoryThatNodesShare")
	beginsToRebind  = only("pkg/setup/caches", "TestCacheListsAgainWhenAClassBeginsToRebind")
	leavesSelection = only("pkg/setup/caches", "TestLeavingTheSelectorIsNoDeletion")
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
		"CopiedPVGrouped", only("pkg/cluster/nodelabel", "TestWhichPVsAreHiddenFromOtherNodes"),
		nodeLabels, "volume.ProvisionedOn(pv, l.Driver) != l.Node", unmet,
	},
	{
		"GroupsNotCorrected", only("pkg/cluster/nodelabel", "TestRoundsCorrectTheGroups"),
		relabel, "pv.Labels[wellknown.LabelNodeGroup] == group", "$ANCHOR || $ON",
	},

	// The selector.
	{
		"UnlabeledPVsHidden", only("test/e2e", "TestLabelFilterKeepsTheVolumeOfAStaticTwin"),
		nodeLabels, `"%s notin (%s)"`, replacedBy("string", `"%[1]s,%[1]s notin (%[2]s)"`),
	},
	{"NothingHidden", neededPVs, caches, "o.Node.PVLabelFilter", unmet},
	{
		"SharedListUnselected", only("pkg/setup/caches", "TestSharedListHasTheSelector"),
		sharedList, "options.LabelSelector = selector", skipped,
	},

	// The reasons to drop it.
	{"CleanupBehindSelector", neededPVs, nodeSelector, "case cleansUp", unmet},
	{"ShortNamesBehindSelector", neededPVs, nodeSelector, "case s.hasShortNames()", unmet},
	{
		"SharedTopologyBehindSelector", sharedByNodes,
		nodeSelector, "!volume.IsSegmentOfNode(s.instance.Topology.GetSegments(), s.instance.Node)", unmet,
	},
	{"RebindingBehindSelector", beginsToRebind, nodeSelector, "rebind.Applies(s.instance.Settings, class)", unmet},
	{"HiddenPVsNotListed", beginsToRebind, "pkg/cluster/listwatch.go", "c.selection.needsList()", unmet},
	{"CaughtUpWithoutHiddenPVs", beginsToRebind, selection, `s.hasHidden && s.scope.PVSelector() == ""`, unmet},
	{
		"SelectedSharedListReused", only("pkg/setup/caches", "TestSharedListIsNotReusedWithoutTheSelector"),
		sharedList, "earlier.selector == selector", "($ANCHOR || $ON)",
	},
	{"RelabeledPVDeletedByWatch", leavesSelection, "pkg/cluster/filter.go", "w.selection.mayHide(event.Object)", "!$ON && $ANCHOR"},
	{"RelabeledPVDeletedByList", leavesSelection, selection, "s.mayHide(get(s.pvs, name.String()))", "!$ON && $ANCHOR"},
}
