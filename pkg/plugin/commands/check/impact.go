package check

// impact is the result of a check, together with what the check means for the two verdicts of the
// Report. An empty verdict leaves the Report's verdict unchanged.
type impact struct {
	result Result
	// works is the best that Report.Works can be after the check.
	works Verdict
	// crashSafe is the best that Report.CrashSafe can be after the check.
	crashSafe Verdict
}

var (
	// impactFatal means that the sidecar provisions nothing.
	impactFatal = impact{result: Failed, works: No}
	// impactPartial means that volumes are provisioned, but deletion or a requested feature fails.
	impactPartial = impact{result: Failed, works: Partly}
	// impactCrashUnsafe means that the sidecar works, but a crash can leak a volume.
	impactCrashUnsafe = impact{result: Warning, crashSafe: No}
	// impactWarning means that only an optional feature is affected.
	impactWarning = impact{result: Warning}
	// impactUndecided means that it is unknown whether the sidecar works.
	impactUndecided = impact{result: Unknown, works: Undecided}
)

// unconfirmed returns the impact of the same fault when it can be neither confirmed nor ruled out.
// Each verdict that the fault would affect becomes Undecided.
func (i impact) unconfirmed() impact {
	weakened := impact{result: Unknown}
	if i.works != "" {
		weakened.works = Undecided
	}
	if i.crashSafe != "" {
		weakened.crashSafe = Undecided
	}
	return weakened
}

// consequence describes what goes wrong if the sidecar lacks something, such as a permission.
type consequence struct {
	impact impact
	// text is the part of the check's message that says what goes wrong.
	text string
}

// Several checks share these consequences.
var (
	nothingProvisioned = consequence{impactFatal, "nothing is provisioned"}
	crashLeaksVolume   = consequence{impactCrashUnsafe, "a crash can leak a volume"}
	noNodeCleanup      = consequence{impactPartial, "nothing is cleaned up"}
	noClaimUpdates     = consequence{impactWarning, "cloning fails, and PVCs are not rescheduled if their node is full"}
	noNodeLookups      = consequence{impactWarning, "PVCs whose selected node is gone are not rescheduled"}
)
