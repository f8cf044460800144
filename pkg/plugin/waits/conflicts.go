package waits

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// This file finds pods that cannot be scheduled because no node can reach two of their volumes
// together. That happens if the scheduler selects a node before one PVC gets its earlier volume back,
// and the volume of another PVC is provisioned on that node.

// ReasonVolumesConflict is the Reason of a pod whose volumes exclude each other.
const ReasonVolumesConflict = "VolumesConflict"

// Mount is a bound PVC of a pod, together with its volume.
type Mount struct {
	Claim *corev1.PersistentVolumeClaim
	PV    *corev1.PersistentVolume
	// Class is the StorageClass of PV. It may be nil.
	Class *storagev1.StorageClass
}

// Conflict is a pod without a node, and two of its volumes that no node can reach together.
type Conflict struct {
	Wait
	Pod *corev1.Pod
	// Older has the volume that was created first.
	Older Mount
	// Newer has the other volume.
	Newer Mount
}

// ConflictsOf returns the conflicts that involve the bound PVC. With an error, some may be missing.
func (c *Cluster) ConflictsOf(claim *corev1.PersistentVolumeClaim) ([]Conflict, error) {
	if len(affinityOf(c.PVs[claim.Spec.VolumeName])) == 0 {
		return nil, nil
	}

	pods, podsErr := c.TroubledPods.get(claim.Namespace)
	conflicts, nodesErr := c.findConflicts(lists.Filter(pods.using(claim), mayHaveConflict))
	involvesClaim := func(conflict Conflict) bool {
		return conflict.Older.Claim.Name == claim.Name || conflict.Newer.Claim.Name == claim.Name
	}
	return lists.Filter(conflicts, involvesClaim), cmp.Or(podsErr, nodesErr)
}

// conflictFindings returns a finding for each conflict in the scope. It also returns all pods that
// have a conflict, even those outside the scope.
func (c *Cluster) conflictFindings(s scope) ([]Finding, sets.Set[*corev1.Pod]) {
	// A pod is indexed once for each of its PVCs, so a set removes the duplicates.
	candidates := sets.New[*corev1.Pod]()
	for _, pods := range c.TroubledPods.bestEffort() {
		candidates.Insert(lists.Filter(pods, mayHaveConflict)...)
	}
	sorted := slices.SortedFunc(maps.Keys(candidates), func(a, b *corev1.Pod) int {
		return compareKeys(KeyOf(a), KeyOf(b))
	})

	// The only possible error is from reading c.Nodes. follow.Reader, which does that read, collects
	// the error in its field Err, where the command finds it.
	conflicts, _ := c.findConflicts(sorted)

	var findings []Finding
	podsWithConflict := sets.New[*corev1.Pod]()
	for _, conflict := range conflicts {
		podsWithConflict.Insert(conflict.Pod)
		if mount, found := conflict.mountToReport(s); found && s.hasNamespace(conflict.Pod.Namespace) {
			findings = append(findings, Finding{Wait: conflict.Wait, Claim: KeyOf(mount.Claim), Pod: conflict.Pod})
		}
	}
	return findings, podsWithConflict
}

// mayHaveConflict reports whether the pod is waiting for a node, and has several PVCs.
func mayHaveConflict(pod *corev1.Pod) bool {
	return pod.Spec.NodeName == "" && awaitsStart(pod) && len(claimNames(pod)) > 1
}

// findConflicts checks every pair of volumes of each pod. mayHaveConflict must be true for the pods.
// An error means that the nodes could not be read, so that some conflicts may be missing.
func (c *Cluster) findConflicts(pods []*corev1.Pod) ([]Conflict, error) {
	var conflicts []Conflict
	var firstErr error
	for _, pod := range pods {
		mounts := c.mountsWithAffinity(pod)
		for i, older := range mounts {
			for _, newer := range mounts[i+1:] {
				conflict, err := c.conflictBetween(pod, older, newer)
				firstErr = cmp.Or(firstErr, err)
				if conflict != nil {
					conflicts = append(conflicts, *conflict)
				}
			}
		}
	}
	return conflicts, firstErr
}

// conflictBetween returns the conflict between two volumes of the pod, or nil if it finds none. It
// reads the nodes only if the affinities alone don't settle the question.
func (c *Cluster) conflictBetween(pod *corev1.Pod, older, newer Mount) (*Conflict, error) {
	if equality.Semantic.DeepEqual(affinityOf(older.PV), affinityOf(newer.PV)) {
		return nil, nil
	}

	level := Blocked
	if !selectorsContradict(affinityOf(older.PV), affinityOf(newer.PV)) {
		// Two drivers rarely use the same topology keys, so only the nodes can show their conflict.
		nodes, err := c.Nodes.get(metav1.NamespaceAll)
		if err != nil || !areOnDifferentNodes(older.PV, newer.PV, nodes) {
			return nil, err
		}
		level = Transient // A node may yet get the labels of both volumes.
	}

	conflict := &Conflict{Pod: pod, Older: older, Newer: newer}
	w := newWait(level, ReasonVolumesConflict, conflict.describe())
	conflict.Wait = w.notBefore(pod.CreationTimestamp.Time, newer.PV.CreationTimestamp.Time)
	return conflict, nil
}

// areOnDifferentNodes reports whether each volume can be reached by some node, but no node reaches
// both.
func areOnDifferentNodes(a, b *corev1.PersistentVolume, nodes []*corev1.Node) bool {
	reachingA := nodesMatching(nodes, affinityOf(a))
	reachingB := nodesMatching(nodes, affinityOf(b))
	reachingBoth := nodesMatching(reachingA, affinityOf(b))
	return len(reachingA) > 0 && len(reachingB) > 0 && len(reachingBoth) == 0
}

// mountsWithAffinity returns the pod's bound PVCs whose volumes have a node affinity, with the oldest
// volume first.
func (c *Cluster) mountsWithAffinity(pod *corev1.Pod) []Mount {
	var mounts []Mount
	for i := range pod.Spec.Volumes {
		claim, _ := c.findClaim(pod.Namespace, ClaimName(pod, &pod.Spec.Volumes[i]))
		if claim == nil || ClaimWaits(claim) {
			continue
		}
		if pv := c.PVs[claim.Spec.VolumeName]; len(affinityOf(pv)) > 0 {
			class := c.Classes[storagehelpers.GetPersistentVolumeClass(pv)]
			mounts = append(mounts, Mount{Claim: claim, PV: pv, Class: class})
		}
	}
	slices.SortStableFunc(mounts, func(a, b Mount) int { return CreatedAt(a.PV).Compare(CreatedAt(b.PV)) })
	return mounts
}

// describe returns the cause of the conflict, with advice. It offers no command to copy, because only
// the user knows whether a volume is empty.
func (c Conflict) describe() string {
	cause := fmt.Sprintf("pod %s cannot be scheduled: no node can reach the volumes of both PVC %s and PVC %s. ",
		c.Pod.Name, c.Older.Claim.Name, c.Newer.Claim.Name)

	var withData, empty Mount
	switch {
	case c.Newer.isLikelyEmptyBeside(c.Older):
		withData = c.Older
		empty = c.Newer
	case c.Older.isLikelyEmptyBeside(c.Newer):
		// Timestamps have whole seconds, so the order of Older and Newer can be wrong.
		withData = c.Newer
		empty = c.Older
	default:
		cause += "Both may contain data, and deleting a PVC can erase it. " +
			"Only if one is still empty, delete that PVC and then the pod, and recreate both"
		if rebind.Offers(c.Older.Class, c.Older.PV) || rebind.Offers(c.Newer.Class, c.Newer.PV) {
			cause += fmt.Sprintf(". Before that, annotate its PersistentVolume with %s=%s, or the PVC can get it back",
				wellknown.AnnRebind, rebind.Never)
		}
		return cause
	}

	cause += fmt.Sprintf("Keep PVC %s, which has an earlier volume. "+
		"If the new PVC %s is still empty, delete it and then the pod, and recreate both; "+
		"that can erase whatever is on its volume", withData.Claim.Name, empty.Claim.Name)
	if rebind.Offers(empty.Class, empty.PV) {
		cause += fmt.Sprintf(". Before that, annotate PersistentVolume %s with %s=%s, or the PVC gets it back",
			empty.PV.Name, wellknown.AnnRebind, rebind.Never)
	}
	return cause
}

// isLikelyEmptyBeside reports whether m's volume is probably empty, while the other has the data.
// That takes three conditions:
//   - m's volume was provisioned for m's PVC.
//   - The other PVC got an existing volume.
//   - m's volume is no older than the other PVC.
//
// Any other volume is likely to have data.
func (m Mount) isLikelyEmptyBeside(other Mount) bool {
	hasNewVolume := m.wasProvisionedForClaim()
	otherHasExistingVolume := !other.wasProvisionedForClaim()
	wasCreatedSinceOtherClaim := CreatedAt(m.PV).Compare(other.Claim.CreationTimestamp.Time) >= 0
	return hasNewVolume && otherHasExistingVolume && wasCreatedSinceOtherClaim
}

// wasProvisionedForClaim reports whether the volume was created for this PVC, and didn't exist
// before.
func (m Mount) wasProvisionedForClaim() bool {
	if volume.NamedAfter(m.PV.Name, m.Claim.UID) {
		return true
	}
	// The name of a volume need not contain the UID, so its age counts too. A static volume may
	// also be younger than its PVC, but has no provisioner.
	hasProvisioner := shield.Provisioner(m.PV) != ""
	return hasProvisioner && CreatedAt(m.PV).After(m.Claim.CreationTimestamp.Time)
}

// mountToReport returns the mount under whose PVC a survey reports the conflict. It prefers a CSI
// volume to any other, and then the newer volume. found is false only if the scope is limited to a
// driver, and neither volume belongs to that driver.
func (c Conflict) mountToReport(s scope) (_ Mount, found bool) {
	for _, mount := range []Mount{c.Newer, c.Older} {
		if driver := locate.VolumeDriver(mount.PV); driver != locate.NoDriver && s.hasDriver(driver) {
			return mount, true
		}
	}

	// A survey of all drivers reports the conflict even if neither volume has a CSI driver.
	coversAllDrivers := s.driver == ""
	return c.Newer, coversAllDrivers
}
