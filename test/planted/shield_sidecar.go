package main

const (
	proofRules = deleter + "/shield.go"
	shielding  = deleter + "/internal/protector/shield.go"
)

func proofOfVolume(name string) suite { return only(deleter, "TestWhichVolumesGetTheProof/"+name) }

func proofOfRelease(name string) suite {
	return only(deleter, "TestNoProofUnlessTheDelayHeldAtAReleaseThatWasSeen/"+name)
}

// shieldSidecarFaults make the sidecar write the shield or the proof at the wrong time.
var shieldSidecarFaults = []coreFault{
	// The shield.
	{"NoShield", window("DelayShields"), shielding, "!shield.Has(pv)", unmet},
	{
		"RebindingRemovesShield", window("RebindingKeepsShield"), "pkg/provisioning/rebind/patch.go",
		"patch := annotate(pv, keepReserved())", "$ANCHOR; if $ON { maps.Copy(patch.Metadata.Annotations, shield.Remove(pv)) }",
	},
	{
		"ShieldOnOtherNode", only(deleter, "TestOnlyTheOwnNodeChangesAShield/there"), shielding,
		"AppliedTo(pv)) && !p.reader.OnOtherNode(pv)", "AppliedTo(pv)) && ($ON || !p.reader.OnOtherNode(pv))",
	},
	{"StaleShieldStays", window("StaleShieldGoes"), shielding, "shield.IsStale(pv)", unmet},
	{
		"ShieldDuringDeletion", only(deleter, "TestShieldWaitsForARunningDeletion"), deleter + "/sync.go",
		"defer c.protector.EndDeletion(pv)", "$ANCHOR; if $ON { c.protector.EndDeletion(pv) }",
	},
	{"DeletedUnderShield", window("SecondShieldGoes"), deleter + "/delete.go", "shield.Has(livePV)", unmet},

	// The proof for a volume whose deletion may have begun.
	{"ProofAfterDeletion", only(deleter, "TestNewDelayAfterAFailedDeletion"), shielding, `s.intactFor = ""`, skipped},
	{
		"ProofAfterAGap", only(deleter, "TestShieldLastsWhileTheVolumeCouldBeDeleted"), deleter + "/internal/protector/watch.go",
		"shield.Has(oldPV)", unmet,
	},
	{"ShieldOvertakesDeletion", only(deleter, "TestDeletionWaitsForAShieldOnItsWay"), deleter + "/sync.go", "!c.protector.BeginDeletion(pv)", unmet},
	{"ProofDespiteOldMark", window("OldMarkWithholdsProof"), proofRules, `newPV.Annotations[wellknown.AnnDeletionBegun] != ""`, unmet},
	{"ProofWithoutBinding", proofOfRelease("never_bound"), proofRules, "oldPV.Status.Phase == corev1.VolumeBound", "($ANCHOR || $ON)"},
	{
		"ProofForUnseenClaim", proofOfRelease("released_from_a_PVC_that_wasn't_seen"), proofRules,
		"oldPV.Spec.ClaimRef.UID == newPV.Spec.ClaimRef.UID", "($ANCHOR || $ON)",
	},
	{
		"ProofForFoundVolume", proofOfRelease("released_before_the_start,_with_an_old_proof"), proofRules,
		"wasInUse :=", "if $ON && oldPV == nil { return true }; $ANCHOR",
	},
	{"ProofBeforeTakeover", proofOfRelease("released_before_a_takeover"), proofRules, "!c.wasReleasedSinceStart(newPV)", unmet},
	{"ProofForLaterDelay", proofOfRelease("a_later_delay"), proofRules, "!c.protector.IsInDelay(newPV)", unmet},

	// The proof for a volume whose files the deletion of another could erase.
	{"ProofForReusedName", proofOfVolume("named_after_its_PVC"), proofRules, "!needsStamp(v)", "($ANCHOR || $ON)"},
	{"ProofForChosenPath", proofOfVolume("a_hand-written_path"), proofRules, "!hasChosenPath", "($ANCHOR || $ON)"},
	{"ProofBesideTwin", proofOfVolume("a_shared_handle"), proofRules, "other.Name != v.Name", unmet},
	{"ProofInsideVolume", proofOfVolume("inside_another_volume"), proofRules, "!slices.ContainsFunc(c.reader.Enclosing(v), mayBeErased)", "($ANCHOR || $ON)"},
	{"ProofInsideRetainedVolume", proofOfVolume("inside_a_retained_volume"), proofRules, "!directory.IsHandWritten(v.PV)", unmet},
	{"ProofInsideStaticVolume", proofOfVolume("inside_a_whole_export"), proofRules, "!deleteguard.Retains(v.PV)", unmet},

	// The proof that is withheld for no reason.
	{"NoProofForStaticDisk", proofOfVolume("a_static_disk"), proofRules, `v.Directory.Path != ""`, "($ANCHOR || $ON)"},
}
