package main

import (
	"slices"
	"strings"
)

// coreFault is a fault that edits a few words of a file, mostly in the wiring between the flags and the controllers.
type coreFault struct {
	name string
	// catcher is a test of `make test`.
	catcher suite
	// code replaces anchor in file. In code, $ON is true while the fault is on, and $ANCHOR is the replaced text.
	file, anchor, code string
}

const (
	appControllers = "pkg/app/controllers.go"
	appElection    = "pkg/app/election.go"
	caches         = "pkg/setup/caches/caches.go"
	capacityState  = capacity + "/state.go"
	judge          = guardTable + "/leftover.go"
	undelete       = "pkg/plugin/commands/deleted"
	undo           = "pkg/provisioning/undo/undo.go"
	outage         = "pkg/cluster/outage.go"
	settings       = "pkg/setup/options/settings.go"
	ownership      = "pkg/cluster/nodedeployment/ownership.go"

	// These are the most common forms of code: a statement is left out, or a condition is false.
	skipped = "if !$ON { $ANCHOR }"
	unmet   = "$ANCHOR && !$ON"
)

// only returns the suite of one test or subtest.
func only(pkg, test string) suite {
	return suite{pkg, "^" + strings.ReplaceAll(test, "/", "$/^") + "$"}
}

func scenario(name string) suite { return only("test/parity", "TestParity/"+name) }

// window returns the suite of one case of the sweep.
func window(name string) suite { return only(sweep, "TestKnownWindows/"+name) }

var leftovers = only(provisioner, "TestUnusableVolumeThatMayHoldDataIsKept")

var plainObjects = only("pkg/cluster", "TestCachesActAsIfTheyHeldPlainObjects")

var plainLists = only("pkg/cluster", "TestOnlyTheListsOfACentralSidecarArePlain")

var wholeCaches = only("pkg/setup/caches", "TestFilteredCachesDecideLikeWholeOnes")

var (
	secrets     = only(sweep, "TestEveryCallHasTheSecret")
	failedReads = only(sweep, "TestFailedReadBesideAStaleCacheErasesNothing")
)

var coreFaults = slices.Concat(featureFaults, recentFaults, secretCacheFaults, labelFilterFaults, wiringFaults, troubledServerFaults,
	insideFaults, keepingOperationFaults, shieldSidecarFaults)

var featureFaults = []coreFault{
	// The safeguards for the windows between two requests that need more than a shortcut.
	{
		"UnclaimedStorageErased", window("OlderAtSIGTERM"), judge,
		"plan := l.Operation.Plan", "$ANCHOR; if $ON && l.Kind == Unclaimed { return Erase }",
	},
	{"RefusalLeavesGap", window("FailingDriver"), capacity + "/failure.go", "pair.classUID != class.UID", "$ANCHOR || $ON"},
	{"ClaimNotReread", window("OlderRereadsPVC"), provisioner + "/save.go", "mayHoldData(s)", unmet},
	{
		"PVFromCache", window("PVIsRead"), deleter + "/live.go",
		"live.pv, errPV = c.reader.LivePV(ctx, pv)", "if $ON { live.pv = c.reader.CachedPV(pv) } else { $ANCHOR }",
	},
	{
		"PVCFromCache", window("OwnPVCIsRead"), deleter + "/live.go",
		"live.claims[deleteguard.ClaimOf(pv)], err = c.reader.Claimant(ctx, pv)", skipped,
	},
	{"ReservedVolumeErased", window("ClaimRefHolds"), "pkg/volume/deletion.go", `pv.Spec.ClaimRef.UID != ""`, "($ANCHOR || $ON)"},
	{
		"NewerVersionMarked", only(deleter, "TestOnlyTheVersionThatWasJudgedIsMarked"), deleter + "/mark.go",
		"marked, err := shared.ApplyPatch(", "if $ON { judged.pv = c.reader.CachedPV(judged.pv) }; $ANCHOR",
	},
	{
		"HungDeletionForgotten", window("HungDeletionHolds"), "pkg/cluster/deletions/deletion.go",
		"outcome.MayBeRunning(err)", unmet,
	},

	// The faults for which the sidecar has an excuse, such as a Warning or a report.
	{"AlwaysTooLateToRebind", window("Rebinds"), "pkg/provisioning/rebind/reasons.go", "case DeletionBegun(pv), !v.isRetained()", "case $ON, DeletionBegun(pv), !v.isRetained()"},
	{"OrphansOnlyReported", window("OrphanIsDeleted"), judge, "case l.Kind == Unusable &&", "case $ON: return KeepOlder; $ANCHOR"},
	{
		"OwnClaimStaysPending", window("OwnClaimIsBound"), undo,
		"Name:       name,", "$ANCHOR Annotations: map[bool]map[string]string{true: {storagehelpers.AnnBindCompleted: name}}[$ON],",
	},
	{
		"AttachedPVLeftToTwin", window("AttachedTwinStays"), guardTable + "/guards.go",
		"a := f.Attachment", "$ANCHOR; if $ON && len(f.Twins) > 0 { a = nil }",
	},

	// The calls without their Secret, and the failed reads that count as "gone".
	{"UnusableWithoutSecret", secrets, provisioner + "/cleanup.go", "for try := 1; ; try++ {", "$ANCHOR if $ON { secret = nil }"},
	{"UnsavedWithoutSecret", secrets, provisioner + "/cleanup.go", "secret, _, err := c.readSecret(ctx, s.Plan, s.DeletionHasFailed())", "$ANCHOR; if $ON { secret = nil }"},
	{"UnreadTwinIsGone", failedReads, deleter + "/live_twins.go", "live.twins[name] = twin", "$ANCHOR; if $ON { err = nil }"},
	{"UnreadTwinPVCIsGone", failedReads, deleter + "/live_twins.go", "live.reader.Claimant(ctx, twin); err != nil", unmet},
	{"UnreadPVCIsGone", failedReads, deleter + "/live.go", "return errClaim", "if $ON { errClaim = nil }; $ANCHOR"},
	{"UnreadClassIsGone", failedReads, deleter + "/live.go", "case errClass != nil", unmet},
	{"UnreadAttachmentIsGone", failedReads, deleter + "/live.go", "live.readAttachment(ctx, pv); err != nil", unmet},
	{"UnreadSuccessorIsGone", failedReads, deleter + "/live.go", "return live, live.readSuccessor(ctx, cached)", "if $ON { _ = live.readSuccessor(ctx, cached); return live, nil }; $ANCHOR"},

	// The fields that a rescue has to copy.
	{
		"VolumeModeDropped", only(undelete, "TestOwnClaimHasEveryFieldOfItsPV"), undo,
		"pv.Spec.VolumeMode", "map[bool]*corev1.PersistentVolumeMode{false: $ANCHOR}[$ON]",
	},
	{
		"NodeAffinityDropped", only(undelete, "TestRecreatedPVKeepsEveryField"), undelete + "/successor.go",
		"metav1.SetMetaDataAnnotation(&pv.ObjectMeta, wellknown.AnnFirstCreated,", "if $ON { pv.Spec.NodeAffinity = nil }; $ANCHOR",
	},
	{
		"SelectorDropped", only(undelete, "TestRestartKeepsEveryFieldOfThePVC"), undelete + "/newclaim.go",
		"claim.Spec.VolumeName = p.pv.Name", "$ANCHOR; if $ON { claim.Spec.Selector = nil }",
	},

	// The reasons to keep a volume that was never bound.
	{"TruncatedNameErased", leftovers, judge, "l.NameMayBeTruncated", unmet},
	{"ImportedVolumeErased", leftovers, judge, "plan.MayBeImported(l.Flaw)", unmet},
	{"OlderStorageErased", window("OlderPVRejected"), judge, "provisioning.MayBeOlder(plan.Request, l.Handle)", unmet},
	{"ReusedDirectoryErased", window("AccessPointKept"), judge, `provisioning.ReusingParameter(plan.Request.GetParameters()) != ""`, unmet},

	// The read before a data source is copied into reused storage.
	{
		"CopySentForAStaleClaim", only(provisioner, "TestCloneIntoAReusedDirectoryIsNotRepeatedForAStaleClaim"),
		provisioner + "/internal/sharing/overwrite.go", "claimstate.IsBoundOrDeleted(liveClaim)", unmet,
	},

	// Leader election and the start.
	{
		"StandbyCachesTrusted", only(e2e, "TestNewLeaderDoesNotTrustTheCachesOfItsStandbyTime"),
		caches, "!o.Election.Enabled", "$ANCHOR || $ON",
	},
	{
		"CaughtUpWithoutAChange", only("pkg/cluster", "TestBookmarkEndsTheCatchingUpOnlyIfNoChangeIsMissing"),
		"pkg/cluster/bookmark.go", "lastChange = changed.GetResourceVersion()", skipped,
	},
	{
		"StuckCacheStaysTrusted", only("pkg/cluster", "TestStuckCacheIsTrustedOnlyWhileNothingChanges"),
		"pkg/cluster/bookmark.go", `defer c.catchUp.setLastChange(target, "")`, skipped,
	},
	{
		"NodesNotAwaited", only(e2e, "TestMissingRightIsReported/without_nodes_nothing_works_with_topology"),
		caches, `informers.Require("nodes and csinodes.storage.k8s.io", index.HasSynced, index.LastError)`, skipped,
	},
	{
		"StandbyReleasesSources", only(e2e, "TestStandbyCallsAndWritesNothing"),
		"pkg/app/run.go", "b.runAsLeader(ctx, leader,",
		"if $ON { go cloneProtection.Run(ctx, ctx); cloneProtection = disabled{} }; $ANCHOR",
	},
	{
		"LeaderHealthNotServed", only("pkg/app", "TestLeaderThatHangsIsUnhealthy"),
		appElection, "b.http.SetElection(leader.Healthy)", skipped,
	},

	// Clone protection.
	{
		"RunningCloneUnseen", only(e2e, "TestSourceOutlivesTheCallForADeletedClone"),
		appControllers, "Outstanding: provision,", "Outstanding: map[bool]cloneprotect.Outstanding{false: provision}[$ON],",
	},
	{
		"CachedFinalizerTrusted", only(provisioner, "TestNoCloneStartsFromASourceThatHasLostItsFinalizer"),
		provisioner + "/internal/sources/protector.go", "cached.DeletionTimestamp == nil", "($ANCHOR || $ON)",
	},
	{
		"GrantsIgnored", scenario("sources/cross-clone-source-deleted"),
		appControllers, "Grants:      b.grants(),", "Grants: map[bool]source.Grants{false: b.grants()}[$ON],",
	},
	{
		"ForeignSourceReleased", only(e2e, "TestSourceOfAnotherDriverKeepsItsFinalizer"),
		appControllers, "b.informers.PV,", "map[bool]func(string) *corev1.PersistentVolume{false: b.informers.PV}[$ON],",
	},

	// Node deployment.
	{
		"EveryNodeDeletes", scenario("node-deployment/node-delete-foreign"),
		caches, "reader.NodeTopology = identity.Node.GetAccessibleTopology()", skipped,
	},
	{
		"NodesShareCapacityLabel", scenario("node-deployment/node-capacity-other-nodes"),
		appControllers, "ManagedBy(b.options.NodeName())", "ManagedBy(map[bool]string{false: b.options.NodeName()}[$ON])",
	},
	{
		"CapacityNotChecked", scenario("node-deployment/node-no-capacity"),
		settings, "return &nodedeployment.Ownership{", "if $ON { capacity = nil }; $ANCHOR",
	},
	{
		"ErrorTakenForFull", scenario("node-deployment/node-capacity-fails"),
		ownership, `klog.FromContext(ctx).V(2).Info("Cannot read the capacity of this node`, "if $ON { return err }; $ANCHOR",
	},
	{
		"PeersNotListed", only(e2e, "TestOnlyNodeTakesAClaimWithoutDelay"),
		"pkg/app/node.go", `b.background = append(b.background, task{"peers", peers.Run})`, skipped,
	},
	{
		"ImmediateBindingForced", scenario("node-deployment/node-immediate-off"),
		settings, "o.Node.ImmediateBinding", "$ANCHOR || $ON",
	},

	// Storage capacity.
	{"KeylessHidesFullNodes", window("KeylessLeftOut"), capacityState, "len(s.segments) > 1", unmet},
	{"KeylessNodeHasNoRoom", window("KeylessIfOptional"), appControllers, "b.settings.TopologyOptional", unmet},
	{"TerminatingObjectCounts", window("ForegroundDeletion"), capacityState, "lost := hadObject", unmet},
	{"DeletedObjectRevived", window("DeletionBeforeResponse"), capacityState, "p.deleted = append(p.deleted, uid)", skipped},
	{"LostZoneStays", window("ZoneGoes"), capacityState, "delete(s.segments, segment)", skipped},
	{"UnconfirmedOwnerSet", window("ReplacedOwner"), capacity + "/owner.go", "known.succeeded", "$ANCHOR || $ON"},
	{
		"NoEarlyRefresh", scenario("capacity/capacity-after-create"),
		appControllers, "parts.Observer = storageCapacity", skipped,
	},
	{
		"NoRefreshAfterDeletion", scenario("capacity/capacity-after-delete"),
		"pkg/controllers/deleter/delete.go", "c.observer.VolumeDeleted(pv.Spec.StorageClassName, pv.Spec.NodeAffinity)", skipped,
	},
	{
		"NoRefreshAfterFailure", scenario("capacity/capacity-after-refusal"),
		provisioner + "/attempt.go", "c.observer.CreateFailed(class)", skipped,
	},

	// Topology.
	{
		"UnreadNodeIsGone", only(e2e, "TestMissingRightIsReported/without_get_on_nodes_a_deleted_node_cannot_be_recognized"),
		"pkg/cluster/topologyinformer/run.go", `return m, fmt.Errorf("read node %q: %w", node, err)`, "if $ON { return m, nil }; $ANCHOR",
	},
	{
		"ImmediateTopologyForced", scenario("topology/topo-immediate-strict-noimm-none"),
		settings, "s.Driver = identity.Name", "$ANCHOR; s.ImmediateTopology = s.ImmediateTopology || $ON",
	},
	{
		"InTreeZonesUntranslated", scenario("in-tree/migrated-cinder"),
		"pkg/setup/options/migration.go", "return t.lib.TranslateInTreeStorageClassToCSI(t.logger, inTree, class.DeepCopy())",
		`translated, err := t.lib.TranslateInTreeStorageClassToCSI(t.logger, inTree, class.DeepCopy())
		if $ON && err == nil { translated.AllowedTopologies = class.AllowedTopologies }
		return translated, err`,
	},

	// The caches.
	{
		"CompactTwinOverlooked", plainObjects,
		"pkg/cluster/index.go", "return ofBound(pv)", `if $ON { return "" }; $ANCHOR`,
	},
	{"ResyncTakenForAChange", plainObjects, "pkg/cluster/read.go", "before == after", unmet},
	{
		"EntryReusedByVersion", plainObjects,
		"pkg/cluster/listwatch.go", "reflect.DeepEqual(cached, trimmed)",
		"$ANCHOR || $ON && asPV(cached) != nil && asPV(cached).ResourceVersion == asPV(trimmed).ResourceVersion",
	},
	{
		"LocalPVDropped", wholeCaches,
		"pkg/cluster/nodecache/scope.go", "return s.mayRebind(pv) || s.isLocal(pv)", "$ANCHOR && !$ON",
	},
	{
		"EvictionTakenForDeletion", wholeCaches,
		"pkg/cluster/filter.go", "onceSent = func() { w.hold(name, needed) }", "$ANCHOR; if $ON && !needed { event.Type = watch.Deleted }",
	},
	{"EvictionReachesHandlers", wholeCaches, "pkg/cluster/cache.go", "identity(obj) == evictedUID", unmet},
	{
		"HandleOfAnotherVolume", only("pkg/cluster", "TestVolumesThatShareATemplateKeepTheirHandles"),
		"pkg/cluster/boundpv.go", "pv.Spec.CSI = &source", "if $ON { *pv.Spec.CSI = source } else { $ANCHOR }",
	},
	{
		"DirectoryOfAnotherVolume", only("pkg/cluster", "TestStoredFormsGiveBackTheTrimmedObject"),
		"pkg/cluster/pvtemplate.go", "filled = maps.Clone(m.entries)", "if $ON { filled = m.entries } else { $ANCHOR }",
	},
	{
		"ClaimNamespaceIgnored", only("pkg/cluster", "TestPVsOfAClaimNameAreInItsNamespace"),
		"pkg/cluster/pending.go", "i.pvs.find(pvsByClaimName, claim.String(), asPV)",
		`map[bool][]*corev1.PersistentVolume{false: $ANCHOR, true: i.FindPVs(func(pv *corev1.PersistentVolume) bool {
			return pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.Name == claim.Name
		})}[$ON]`,
	},
	{
		"EmptyAnnotationDropped", only("pkg/cluster", "TestShortClaimKeepsAnEmptyAnnotation"),
		"pkg/cluster/shortclaim.go", "value, ok := m[key]; ok", `$ANCHOR && !($ON && value == "")`,
	},

	// Lists and watches.
	{
		"StalePVList", only("pkg/cluster", "TestLimitsOfAPlainListDoNotStopAnOldCluster"),
		"pkg/cluster/catchup.go", "i.claims.startsFromWatchCache = true", "$ANCHOR; i.pvs.startsFromWatchCache = $ON",
	},
	{
		"DelayedRepeatAwaited", only(deleter, "TestClaimDoesNotWaitForARepeatThatAWatchHoldsBack"), deleter + "/lag.go",
		"c.deletions.Delayed(pv.UID)", skipped,
	},
	{
		"StalePVCList", plainLists,
		"pkg/cluster/plainlist.go", "c.readList(ctx, consistentVersion)", "c.readList(ctx, map[bool]string{true: anyVersion}[$ON])",
	},
	{
		"OlderListUsed", only("pkg/cluster", "TestPlainListThatIsOlderThanTheCacheIsNotUsed"),
		"pkg/cluster/plainlist.go", "order < 0", unmet,
	},
	{
		"ThrottledListRetried", only("pkg/cluster", "TestThrottledPlainListIsRetriedOnlyOnce"),
		"pkg/cluster/listreader.go", "request.MaxRetries(plainListRetries)", skipped,
	},
	{
		"SlowListRepeated", only("pkg/cluster", "TestSlowPlainListIsUsedButNotRepeated"),
		"pkg/cluster/plainlist.go", "time.Since(began) < plainListTimeout", "($ANCHOR || $ON)",
	},
	{
		"OldClusterListsFromEtcd", only("pkg/cluster", "TestElectedSidecarOnAnOldClusterDoesNotWaitForEtcd"),
		"pkg/cluster/listwatch.go", "c.noteCannotStream()", skipped,
	},
	{"NodesListPlainly", plainLists, "pkg/cluster/informers.go", "c.prefersPlainLists = !c.fromWatchCache", "$ANCHOR || $ON"},
	{
		"FailedPlainListRepeated", only("pkg/cluster", "TestFailedPlainListFallsBackToStreaming"),
		"pkg/cluster/plainlist.go", "c.prefersPlainLists = false", skipped,
	},
	{
		"RestoreHiddenByPlainList", only("pkg/cluster", "TestPlainListNoticesACacheThatIsAhead"),
		"pkg/cluster/listwatch.go", "err := c.checkNotAhead(ctx, options.ResourceVersion); err != nil",
		"err := c.checkNotAhead(ctx, map[bool]string{false: options.ResourceVersion}[$ON]); err != nil",
	},
	{
		"FirstListUnlimited", only("pkg/cluster", "TestFailedPlainListFallsBackToStreaming"),
		"pkg/cluster/plainlist.go", "c.reader.canFallBack = true", skipped,
	},
	{
		"LaterListsLimited", only("pkg/cluster", "TestLimitsOfAPlainListDoNotStopAnOldCluster"),
		"pkg/cluster/plainlist.go", "c.reader.canFallBack = false", skipped,
	},
	{
		"StreamingListDistrusted", only("pkg/cluster", "TestStreamingListEndsTheDistrust"),
		"pkg/cluster/listwatch.go", "c.distrusted.Store(false)\n\t} else", "if !$ON { c.distrusted.Store(false) } } else",
	},
	{
		"SilentConnectionResumed", only("pkg/cluster", "TestOnlyAClosedConnectionResumesAWatch"),
		"pkg/cluster/watchtransport.go", "strings.Contains(err.Error(), closedAfterFailedWrite)",
		`($ANCHOR || $ON && strings.Contains(err.Error(), "http2"))`,
	},
	{"HungRequestNotCounted", only("pkg/cluster", "TestHungRequestCountsTowardsTheOutage"), outage, "time.Now().After(deadline)", unmet},
	{"NoLastTry", only("pkg/cluster", "TestWatchResumesOnlyAfterAShortOutage"), outage, "tried.Before(lastTry)", unmet},
	{"NodesWithoutBackoff", only("pkg/cluster", "TestNodesBackOffAndSpreadTheirLastTry"), outage, "\tpauses++\n", "if !$ON { pauses++ }\n"},
	{
		"ResumedAfterOfflineProxy", only(e2e, "TestPVThatAnOfflineProxyDropsIsSavedLater"),
		"pkg/cluster/ahead.go", "_, err := c.currentVersion(ctx, version)",
		"$ANCHOR; for $ON && err != nil && ctx.Err() == nil { time.Sleep(time.Second); _, err = c.currentVersion(ctx, version) }",
	},
}
