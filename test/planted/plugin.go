package main

const (
	locate     = "pkg/internal/plugin/locate"
	status     = "pkg/internal/plugin/status"
	waits      = "pkg/internal/plugin/waits"
	reading    = undelete + "/read.go"
	seenDriver = undelete + "/driver.go"
)

var (
	seenSidecar = only(undelete, "TestPromiseRestsOnWhatIsSeenOfTheSidecar")
	everyList   = only(undelete, "TestForecastRestsOnEveryList")
	lateChange  = only(undelete, "TestChangeBetweenTheReadAndTheWrite")
	eachRead    = only(undelete, "TestEachReadFails")
	sameAnswer  = only("pkg/app", "TestSameObjectsGiveTheSameAnswer")
)

// pluginFaults are in what the plugin reads and prints, and in the redaction of Secrets.
var pluginFaults = []coreFault{
	// The commands deleted and undelete misjudge the sidecar.
	{"UnseenSidecarIsOurs", seenSidecar, seenDriver, "leadership.RunsOurs(sidecars...)", "$ANCHOR || $ON && len(sidecars) == 0"},
	{"OriginalNotRecognized", seenSidecar, seenDriver, "leadership.RunsOriginal(sidecars...)", unmet},
	{"UnseenDelayIsKnown", seenSidecar, seenDriver, "deleteDelay != nil", "$ANCHOR || $ON"},
	{"CommandOverridesSidecar", seenSidecar, reading, "survey := locate.Survey{", "if $ON { noFlags = s.callerOptions }; $ANCHOR"},
	{"TenantSidecarBelieved", seenSidecar, locate + "/inspect.go", "s.reviewAccess(ctx, inv.Sidecars...)", skipped},

	// Their snapshot lacks objects, or has outdated ones.
	{
		"BoundDuringReadIsReleased", only(undelete, "TestPVsThatAreNewerThanThePVCs"), reading,
		"slices.ContainsFunc(s.pvs, s.contradictsClaims)", unmet,
	},
	{"NodesNotRead", everyList, reading, "s.readNodes(ctx, c)", skipped},
	{"GuardsLackAttachments", everyList, seenDriver, "d.objects = lists.Objects(", "if $ON { lists.Attachments = nil }; $ANCHOR"},
	{"LocalClockDecides", seenSidecar, undelete + "/connect.go", "{ return c.clock()", "{ if $ON { return time.Now() }; return c.clock()"},

	// A read that has failed counts as an answer.
	{
		"FailedClassReadConfirms", lateChange, undelete + "/reserve.go",
		"classes, err := locate.ReadClasses(ctx, u.client)", "$ANCHOR; if $ON { err = nil }",
	},
	{"UnreadAttachmentStays", eachRead, undelete + "/protect.go", "err == nil && len(live) == 1", "$ON && err != nil || $ANCHOR"},
	{"UnreadClassesAreNone", eachRead, reading, "reading.Wait()", "$ANCHOR; if $ON { s.inventory.ClassesErr = nil }"},
	{
		"RestartAfterFailedRead", only(undelete, "TestRestartTakesNoStepAfterAFailedRead"), undelete + "/refresh.go",
		"err := next.readClaims(ctx, c); err != nil", unmet,
	},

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
		"SecretAfterBrokenEscape", only("pkg/driver", "FuzzRedact"), "pkg/driver/redact.go",
		"var forms [][]byte", "if $ON { return [][]byte{[]byte(text)} }; $ANCHOR",
	},
}
