package main

const (
	replayFile  = "pkg/cluster/replay/replay.go"
	recent      = "pkg/cluster/recent.go"
	recentCheck = "pkg/cluster/recentcheck.go"
	lagFile     = deleter + "/lag.go"
)

var (
	endsOfAWatch = only("pkg/cluster/replay", "TestEachEndOfAWatch")
	checkEnds    = only(deleter, "TestCheckOfTheCachesEnds")
	rescues      = only(deleter, "TestRescueBesideATroubledAPIServerKeepsTheVolume")
	startsOver   = only(deleter, "TestErrorWithinACheckStartsItOver")
	nodeBacksOff = only(deleter, "TestNodeBacksOffWhileItsChecksFail")
	fewCauses    = only(deleter, "TestWaitForACheckReportsFewCauses")
)

// recentFaults break one rule each of the check that precedes a late deletion.
var recentFaults = []coreFault{
	// What the end of a watch proves.
	{"EarlyEndTrusted", endsOfAWatch, replayFile, "time.Since(sentAt) < r.Timeout", unmet},
	{"MissingResponseTrusted", endsOfAWatch, replayFile, "reflect.TypeOf(w) == reflect.TypeOf(watch.NewEmptyWatch())", unmet},
	{"WatchThatNeverBeganTrusted", rescues, replayFile, "openFor < minOpen", unmet},
	{"LateEndTrusted", endsOfAWatch, replayFile, "openFor > r.Timeout+maxOverrun", unmet},
	{
		"StuckWatchTrusted", rescues, replayFile,
		"return Unproven, context.Cause(ctx)", "if $ON { return OnTime, nil }; $ANCHOR",
	},
	{
		"NewLeaderTrustsAnyEnd", only("pkg/cluster", "TestBookmarkEndsTheCatchingUpOnlyIfNoChangeIsMissing"),
		"pkg/cluster/bookmark.go", "end == replay.Reached", "($ANCHOR || $ON)",
	},

	// What lets a deletion go on.
	{"AnyDenialWaived", rescues, recent, "case apierrors.IsForbidden(err):", "$ANCHOR if $ON { return nil }"},
	{"LaterDenialWaived", rescues, recentCheck, "isFirst && apierrors", "(isFirst || $ON) && apierrors"},
	{"ExpiredCacheWaived", rescues, recentCheck, "c.provokeNewList(ctx, from)", "$ANCHOR; if $ON { return from, nil }"},
	{"LaggingServerTrusted", checkEnds, recentCheck, "time.Since(asked) < replay.SlowList", "$ANCHOR || $ON"},
	{"GoalKeptAfterASlowList", startsOver, recentCheck, "waitCtx.Err() != nil", "$ANCHOR || $ON"},
	{"GoalKeptAfterAWatch", startsOver, recentCheck, "c.servedVersion(ctx)\n\t\tif err != nil {", "c.servedVersion(ctx); if err != nil && !$ON {"},

	// What ends the wait.
	{"CheckNeverGivesUp", checkEnds, recent, "errors.Is(err, errCannotTell)", unmet},
	{"QuickListIgnored", checkEnds, recentCheck, "return isQuick, err", "return isQuick && !$ON, err"},
	{"GoalNeverLowered", checkEnds, recentCheck, "goal = served", skipped},
	{"NoBookmarkRequested", checkEnds, recentCheck, "timeout = replay.BookmarkTimeout", skipped},
	{"NewListOverlooked", checkEnds, recentCheck, "last = cached", skipped},

	// What the wait costs, and what it reports.
	{"NodeKeepsAsking", nodeBacksOff, recent, "failures++", skipped},
	{"NodeStaysBackedOff", nodeBacksOff, recent, "failures = 0", skipped},
	{
		"NodeListsTwice", only(deleter, "TestNodeAsksAFailingServerOnceForEachList"),
		"pkg/cluster/listwatch.go", "apierr.ServerFailed(err)", unmet,
	},
	{
		"OutageReportedTwice", only(deleter, "TestFailedReadAlreadyNamesTheCauseOfTheWait"),
		deleter + "/retry.go", "apierr.ServerFailed(err)", unmet,
	},
	{"EachCauseReported", fewCauses, lagFile, "age >= nextCauseAfter", "($ANCHOR || $ON)"},
	{"SilenceTakenForACause", fewCauses, lagFile, "errors.Is(cause, cluster.ErrUnchecked)", "($ANCHOR && !$ON)"},
	{
		"WaitNeverRepeated", only(deleter, "TestWaitForACheckIsRepeatedBeforeItsEventExpires"), lagFile,
		"age >= remindEvery", unmet,
	},
}
