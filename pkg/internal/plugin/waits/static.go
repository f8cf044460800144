package waits

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// WithNearMisses returns the cause of a PVC's wait. If provisioning is impossible or fails, it
// begins with the PersistentVolumes that nearly fit, because the PVC may be meant for one of them.
// Those of another class may be somebody else's, so they are returned as a note instead.
func (c *Cluster) WithNearMisses(claim *corev1.PersistentVolumeClaim, w Wait) (cause, note string) {
	needsVolume := claim.Spec.VolumeName == "" && claim.DeletionTimestamp == nil && claim.Status.Phase != corev1.ClaimLost
	hasOwnVolume := AwaitsVelero(claim) || w.Reason == reasonNotRebound || w.HeldBy != ""
	if !needsVolume || hasOwnVolume || c.PVs == nil || c.Classes == nil {
		return w.Cause, ""
	}
	class := c.Classes[volume.ClassName(claim)]
	isImpossible := class == nil || isStatic(class) || claim.Spec.Selector != nil
	fails := w.Level >= Unknown && w.Stuck(c.Now)
	if mayBeProvisioned := !isImpossible && !fails; mayBeProvisioned || c.hasFittingPV(claim) {
		return w.Cause, ""
	}

	misses, note := c.nearMisses(claim, isImpossible)
	switch {
	case misses != "" && claim.Spec.Selector != nil:
		// The sidecar's advice to remove the selector would give the PVC an empty volume.
		return clauses(misses, "no volume is provisioned for a PVC that has a selector"), note
	case isStatic(class):
		return clauses(cmp.Or(misses, "no PersistentVolume is Available for it"), "StorageClass "+class.Name+" provisions no volumes", w.Cause), note
	}
	return clauses(misses, w.Cause), note
}

// nearMisses describes the PersistentVolumes that are closest to what the PVC requests. At most one
// of the results is set.
func (c *Cluster) nearMisses(claim *corev1.PersistentVolumeClaim, onlyStatic bool) (likely, ofOtherClass string) {
	byDistance := map[int][]string{}
	nearest := unrelated
	for _, pv := range c.unboundPVs() {
		differences := c.differences(claim, pv)
		if distance := c.distance(claim, pv, len(differences), onlyStatic); distance < unrelated {
			miss := fmt.Sprintf("PersistentVolume %s is %s, but %s", pv.Name, pv.Status.Phase, clauses(differences...))
			byDistance[distance] = append(byDistance[distance], miss)
			nearest = min(nearest, distance)
		}
	}
	if nearest >= otherClass {
		return "", Enumerate(byDistance[nearest], "; ")
	}
	return Enumerate(byDistance[nearest], "; "), ""
}

// The distances of PersistentVolumes that aren't of the PVC's class. They exceed any number of differences.
const (
	otherClass = 10 + iota
	unrelated
)

// distance ranks a PersistentVolume that has that many differences. The lower it is, the likelier
// the volume is meant for the PVC. onlyStatic means that the PVC can't get a new volume.
func (c *Cluster) distance(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, differences int, onlyStatic bool) int {
	wanted := volume.ClassName(claim)
	actual := storagehelpers.GetPersistentVolumeClass(pv)
	isSelected := claim.Spec.Selector != nil && selects(claim, pv)
	isReservedForIt := pv.Spec.ClaimRef != nil && !isReserved(pv, claim)
	isMisspelled := c.Classes[wanted] == nil && similar("StorageClass", wanted, slices.Collect(maps.Keys(c.Classes))) != ""

	switch {
	case isSelected, isReservedForIt:
		return 0
	case !onlyStatic && isReserved(pv, claim):
		return unrelated
	case actual == wanted:
		return differences
	case differences > 1, !onlyStatic && locate.VolumeDriver(pv) != c.Classes.DriverOf(claim):
		return unrelated
	case resembles(actual, wanted):
		return otherClass
	case isMisspelled:
		return unrelated
	}
	return otherClass
}

// isStatic reports whether the class, which may be nil, has no provisioner.
func isStatic(class *storagev1.StorageClass) bool {
	return class != nil && class.Provisioner == storagehelpers.NotSupportedProvisioner
}

// unboundPVs returns the Available PersistentVolumes, and the Released ones that somebody wrote.
func (c *Cluster) unboundPVs() []*corev1.PersistentVolume {
	if c.unbound != nil {
		return c.unbound
	}

	c.unbound = []*corev1.PersistentVolume{}
	for _, pv := range c.PVs {
		isLeftOver := pv.Status.Phase == corev1.VolumeReleased && pv.Annotations[wellknown.AnnProvisionedBy] == ""
		if isUnbound := isLeftOver || pv.Status.Phase == corev1.VolumeAvailable; isUnbound && pv.DeletionTimestamp == nil {
			c.unbound = append(c.unbound, pv)
		}
	}
	return c.unbound
}

func (c *Cluster) hasFittingPV(claim *corev1.PersistentVolumeClaim) bool {
	return slices.ContainsFunc(c.unboundPVs(), func(pv *corev1.PersistentVolume) bool { return len(c.differences(claim, pv)) == 0 })
}

// differences returns what keeps Kubernetes from choosing the PersistentVolume for the PVC.
func (c *Cluster) differences(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) []string {
	all := misfits(claim, pv)
	switch ref := pv.Spec.ClaimRef; {
	case ref == nil && !selects(claim, pv):
		all = append(all, fmt.Sprintf("it has the labels {%s}, and the PVC's selector is {%s}",
			labels.Set(pv.Labels), Quote(metav1.FormatLabelSelector(claim.Spec.Selector))))
	case isReserved(pv, claim) && pv.Status.Phase == corev1.VolumeReleased:
		all = append(all, Quote("its claimRef still names the deleted PVC "+ref.Namespace+"/"+ref.Name))
	case isReserved(pv, claim):
		all = append(all, Quote("its claimRef reserves it for PVC "+ref.Namespace+"/"+ref.Name))
	}
	if len(all) > 0 || !c.mayAwaitPod(claim) {
		return all
	}

	for _, pod := range filter(c.TroubledPods.seen().using(claim), awaitsStart) {
		if why := c.unreachable(pod, pv); why != "" {
			return []string{"its nodeAffinity " + why}
		}
	}
	return nil
}

// misfits returns the differences that count even if the PVC names the PersistentVolume.
func misfits(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) (all []string) {
	// Kubernetes ignores the class of a volume that is reserved for the PVC.
	ignoresClass := pv.Spec.ClaimRef != nil && !isReserved(pv, claim)
	if class := storagehelpers.GetPersistentVolumeClass(pv); class != volume.ClassName(claim) && !ignoresClass {
		all = append(all, Quote(fmt.Sprintf("it has the storageClassName %q, and the PVC has %q", class, volume.ClassName(claim))))
	}
	if misfit := rebind.Misfit(claim, pv); misfit != "" {
		all = append(all, misfit)
	}
	return all
}

func selects(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) bool {
	selector, err := metav1.LabelSelectorAsSelector(cmp.Or(claim.Spec.Selector, &metav1.LabelSelector{}))
	return err == nil && selector.Matches(labels.Set(pv.Labels))
}
