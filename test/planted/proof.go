package main

const (
	proving     = undelete + "/proof.go"
	unshielding = undelete + "/unshield.go"
)

var (
	needsProof   = only(undelete, "TestSafeNeedsProof")
	shieldGoes   = only(undelete, "TestShieldGoesAfterTheRescue")
	shieldedGone = only(undelete, "TestShieldedPVThatIsTerminating")
)

// proofFaults are in what undelete makes of the shield, and in its proof that data is safe.
var proofFaults = []coreFault{
	// It calls data safe without proof.
	{"UnprovenRescueForgotten", needsProof, proving, "hasReceiptWithoutProof(v.pv)", unmet},
	{"RestoredProofBelieved", needsProof, proving, "v.receiptCovers(s.now)", "($ON || $ANCHOR)"},
	{"AnyAttachmentIsProof", needsProof, proving, "v.hasAttacherFinalizer()", "($ON || $ANCHOR)"},
	{"RecreatedReleaseBelieved", needsProof, proving, "!wasRecreated", "($ON || $ANCHOR)"},
	{"ProofWithoutShield", needsProof, proving, "&& isShieldUnbroken(pv)", "&& ($ON || isShieldUnbroken(pv))"},

	// It doubts or refuses a volume that the shield has kept.
	{"ShieldProtectsNothing", needsProof, undelete + "/safety.go", "shield.Has(v.pv)", "($ANCHOR && !$ON)"},
	{"ShieldLeavesNoReceipt", needsProof, undelete + "/receipt.go", "!p.receiptCovers(s.now)", unmet},
	{"TerminatingShieldIgnored", shieldedGone, undelete + "/risk.go", "v.driver.serving.Overlooks(v.pv)", unmet},

	// It removes the shield too early, or not at all.
	{"NeededShieldRemoved", shieldGoes, unshielding, "shield.IsNeeded(pv)", unmet},
	{"ShieldLeftBehind", shieldGoes, undelete + "/apply.go", "u.removeShields(ctx, results)", skipped},
}
