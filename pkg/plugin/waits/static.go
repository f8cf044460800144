package waits

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// This file compares a PVC with the existing, unbound PersistentVolumes. A near miss is a
// PersistentVolume that may be meant for the PVC, but that Kubernetes won't bind to it.

// WithNearMisses returns the cause of a PVC's wait. If provisioning is impossible or fails, the cause
// begins with the near misses, because the PVC may be meant for one of them. Near misses of another
// class may belong to somebody else, so they are returned as a note instead.
func (c *Cluster) WithNearMisses(claim *corev1.PersistentVolumeClaim, w Wait) (cause, note string) {
	isLost := claim.Status.Phase == corev1.ClaimLost
	needsVolume := claim.Spec.VolumeName == "" && claim.DeletionTimestamp == nil && !isLost
	awaitsSpecificVolume := AwaitsVelero(claim) || w.Reason == reasonNotRebound || w.HeldBy != ""
	if !needsVolume || awaitsSpecificVolume || c.PVs == nil || c.Classes == nil {
		return w.Cause, ""
	}

	class := c.Classes[volume.ClassName(claim)]
	cannotProvision := class == nil || isStaticClass(class) || claim.Spec.Selector != nil
	provisioningFails := w.Level >= Unknown && w.Stuck(c.Now)
	mayGetNewVolume := !cannotProvision && !provisioningFails
	if mayGetNewVolume || c.hasFittingPV(claim) {
		return w.Cause, ""
	}

	misses, note := c.describeNearMisses(claim, cannotProvision)
	switch {
	case misses != "" && claim.Spec.Selector != nil:
		// w.Cause is left out: the sidecar's advice to remove the selector would give the PVC an
		// empty volume.
		return joinClauses(misses, "no volume is provisioned for a PVC that has a selector"), note
	case isStaticClass(class):
		misses = cmp.Or(misses, "no PersistentVolume is Available for it")
		return joinClauses(misses, "StorageClass "+class.Name+" provisions no volumes", w.Cause), note
	}
	return joinClauses(misses, w.Cause), note
}

// describeNearMisses describes the PersistentVolumes that are closest to what the PVC requests. At
// most one of the results is set. cannotProvision means that the PVC can't get a new volume.
func (c *Cluster) describeNearMisses(
	claim *corev1.PersistentVolumeClaim,
	cannotProvision bool,
) (likely, ofOtherClass string) {
	byDistance := map[int][]string{}
	nearest := distanceUnrelated
	for _, pv := range c.unboundPVs() {
		mismatches := c.allMismatches(claim, pv)
		distance := c.distance(claim, pv, len(mismatches), cannotProvision)
		if distance >= distanceUnrelated {
			continue
		}
		miss := fmt.Sprintf("PersistentVolume %s is %s, but %s", pv.Name, pv.Status.Phase, joinClauses(mismatches...))
		byDistance[distance] = append(byDistance[distance], miss)
		nearest = min(nearest, distance)
	}

	description := Enumerate(byDistance[nearest], "; ")
	if nearest >= distanceOtherClass {
		return "", description
	}
	return description, ""
}

// The distance of a PersistentVolume of the PVC's class is its number of mismatches. These distances
// exceed any such number.
const (
	// distanceOtherClass is for a volume of another class that may still be meant for the PVC.
	distanceOtherClass = 10 + iota
	// distanceUnrelated is for a volume that isn't worth mentioning.
	distanceUnrelated
)

// distance ranks a PersistentVolume that has the given number of mismatches. The lower the result,
// the likelier the volume is meant for the PVC. cannotProvision means that the PVC can't get a new
// volume.
func (c *Cluster) distance(
	claim *corev1.PersistentVolumeClaim,
	pv *corev1.PersistentVolume,
	mismatches int,
	cannotProvision bool,
) int {
	claimClass := volume.ClassName(claim)
	pvClass := storagehelpers.GetPersistentVolumeClass(pv)
	isSelected := claim.Spec.Selector != nil && selectorMatches(claim, pv)

	switch {
	case isSelected, isReservedFor(pv, claim):
		return 0 // One of the two objects refers to the other.
	case !cannotProvision && isReservedForOther(pv, claim):
		return distanceUnrelated
	case pvClass == claimClass:
		return mismatches
	case mismatches > 1:
		return distanceUnrelated // The class isn't the only difference.
	case !cannotProvision && locate.VolumeDriver(pv) != c.Classes.DriverOf(claim):
		return distanceUnrelated
	case mayBeTypo(pvClass, claimClass):
		return distanceOtherClass
	case c.isMisspelledClass(claimClass):
		return distanceUnrelated // The PVC is more likely meant for the class with the similar name.
	}
	return distanceOtherClass
}

// isStaticClass reports whether the class, which may be nil, has no provisioner.
func isStaticClass(class *storagev1.StorageClass) bool {
	return class != nil && class.Provisioner == storagehelpers.NotSupportedProvisioner
}

// unboundPVs returns the Available PersistentVolumes, and the Released ones that were created
// manually. It leaves out those that are being deleted.
func (c *Cluster) unboundPVs() []*corev1.PersistentVolume {
	if c.unboundPVCache != nil {
		return c.unboundPVCache
	}

	c.unboundPVCache = []*corev1.PersistentVolume{}
	for _, pv := range c.PVs {
		isStatic := shield.Provisioner(pv) == ""
		isReleasedStatic := isStatic && pv.Status.Phase == corev1.VolumeReleased
		isUnbound := isReleasedStatic || pv.Status.Phase == corev1.VolumeAvailable
		if isUnbound && pv.DeletionTimestamp == nil {
			c.unboundPVCache = append(c.unboundPVCache, pv)
		}
	}
	return c.unboundPVCache
}

// hasFittingPV reports whether Kubernetes can bind an existing PersistentVolume to the PVC.
func (c *Cluster) hasFittingPV(claim *corev1.PersistentVolumeClaim) bool {
	return slices.ContainsFunc(c.unboundPVs(), func(pv *corev1.PersistentVolume) bool {
		return len(c.allMismatches(claim, pv)) == 0
	})
}

// allMismatches returns a clause for each reason why Kubernetes won't choose the PersistentVolume for
// the PVC. It returns nil if the two fit.
func (c *Cluster) allMismatches(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) []string {
	mismatches := specMismatches(claim, pv)
	switch ref := pv.Spec.ClaimRef; {
	case ref == nil && !selectorMatches(claim, pv):
		mismatches = append(mismatches, fmt.Sprintf("it has the labels {%s}, and the PVC's selector is {%s}",
			labels.Set(pv.Labels), Quote(metav1.FormatLabelSelector(claim.Spec.Selector))))
	case isReservedForOther(pv, claim) && pv.Status.Phase == corev1.VolumeReleased:
		mismatches = append(mismatches, Quote("its claimRef still names the deleted PVC "+ref.Namespace+"/"+ref.Name))
	case isReservedForOther(pv, claim):
		mismatches = append(mismatches, Quote("its claimRef reserves it for PVC "+ref.Namespace+"/"+ref.Name))
	}
	if len(mismatches) > 0 || !c.mayAwaitPod(claim) {
		return mismatches
	}

	// For a PVC that is waiting for a pod, the scheduler also considers the volume's node affinity.
	for _, pod := range lists.Filter(c.TroubledPods.bestEffort().using(claim), awaitsStart) {
		if why := c.whyUnreachable(pod, pv); why != "" {
			return []string{"its nodeAffinity " + why}
		}
	}
	return nil
}

// specMismatches returns the mismatches that prevent a binding even if the PVC names the
// PersistentVolume.
func specMismatches(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) []string {
	var mismatches []string
	claimClass := volume.ClassName(claim)
	pvClass := storagehelpers.GetPersistentVolumeClass(pv)
	// Kubernetes ignores the class of a volume that is reserved for the PVC.
	if pvClass != claimClass && !isReservedFor(pv, claim) {
		mismatch := fmt.Sprintf("it has the storageClassName %q, and the PVC has %q", pvClass, claimClass)
		mismatches = append(mismatches, Quote(mismatch))
	}
	if mismatch := rebind.Misfit(claim, pv); mismatch != "" {
		mismatches = append(mismatches, mismatch)
	}
	return mismatches
}

// selectorMatches reports whether the PVC has no selector, or one that matches the PersistentVolume.
func selectorMatches(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) bool {
	if claim.Spec.Selector == nil {
		return true
	}
	selector, err := metav1.LabelSelectorAsSelector(claim.Spec.Selector)
	return err == nil && selector.Matches(labels.Set(pv.Labels))
}
