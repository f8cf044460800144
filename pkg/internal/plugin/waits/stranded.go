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

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// ReasonVolumesConflict is the Reason of a pod whose volumes exclude each other.
const ReasonVolumesConflict = "VolumesConflict"

// Mount is a bound claim of a pod. Class is that of PV, and may be nil.
type Mount struct {
	Claim *corev1.PersistentVolumeClaim
	PV    *corev1.PersistentVolume
	Class *storagev1.StorageClass
}

// Conflict is a pod without a node, and two of its volumes that no node reaches together.
type Conflict struct {
	Wait
	Pod *corev1.Pod
	// Older and Newer are named by the age of their volumes.
	Older, Newer Mount
}

// allConflicts returns those that Survey covers, and all pods that have one.
func (c *Cluster) allConflicts(namespace, driver string) (all []Finding, conflicting sets.Set[*corev1.Pod]) {
	suspects := sets.New[*corev1.Pod]()
	for _, pods := range c.TroubledPods.seen() {
		suspects.Insert(filter(pods, mayConflict)...)
	}

	pods := slices.SortedFunc(maps.Keys(suspects), func(a, b *corev1.Pod) int { return compareKeys(KeyOf(a), KeyOf(b)) })
	conflicts, _ := c.conflicts(pods) // Whoever reads the nodes has the error.
	conflicting = sets.New[*corev1.Pod]()
	for _, conflict := range conflicts {
		conflicting.Insert(conflict.Pod)
		inNamespace := namespace == "" || namespace == conflict.Pod.Namespace
		if mount, found := conflict.mountOf(driver); found && inNamespace {
			all = append(all, Finding{Wait: conflict.Wait, Claim: KeyOf(mount.Claim), Pod: conflict.Pod})
		}
	}
	return all, conflicting
}

// ConflictsOf returns the conflicts that involve the bound PVC.
func (c *Cluster) ConflictsOf(claim *corev1.PersistentVolumeClaim) ([]Conflict, error) {
	if len(affinityOf(c.PVs[claim.Spec.VolumeName])) == 0 {
		return nil, nil
	}
	pods, podsErr := c.TroubledPods.in(claim.Namespace)
	all, err := c.conflicts(filter(pods.using(claim), mayConflict))
	involves := func(c Conflict) bool { return c.Older.Claim.Name == claim.Name || c.Newer.Claim.Name == claim.Name }
	return filter(all, involves), cmp.Or(podsErr, err)
}

// mayConflict reports whether the pod waits for a node, and has several claims.
func mayConflict(pod *corev1.Pod) bool {
	return pod.Spec.NodeName == "" && awaitsStart(pod) && len(claimNames(pod)) > 1
}

// conflicts returns those of pods for which mayConflict holds. They arise if the scheduler selects a node before one
// claim gets its earlier volume back, and another claim is provisioned on that node. With the error of Nodes, some may
// be missing.
func (c *Cluster) conflicts(pods []*corev1.Pod) (all []Conflict, nodesErr error) {
	for _, pod := range pods {
		mounts := c.confinedMounts(pod)
		for i, older := range mounts {
			for _, newer := range mounts[i+1:] {
				level, excluded, err := c.exclude(older, newer)
				nodesErr = cmp.Or(nodesErr, err)
				if excluded {
					found := Conflict{Pod: pod, Older: older, Newer: newer}
					found.Wait = wait(level, ReasonVolumesConflict, found.cause()).notBefore(pod.CreationTimestamp.Time, newer.PV.CreationTimestamp.Time)
					all = append(all, found)
				}
			}
		}
	}
	return all, nodesErr
}

// exclude reports whether no node reaches both volumes. It reads the nodes only if the affinities do not tell.
func (c *Cluster) exclude(a, b Mount) (_ Level, excluded bool, _ error) {
	switch {
	case equality.Semantic.DeepEqual(affinityOf(a.PV), affinityOf(b.PV)):
		return Intended, false, nil
	case contradict(affinityOf(a.PV), affinityOf(b.PV)):
		return Blocked, true, nil
	}
	// This is less certain, because a node may yet get the labels of both.
	nodes, err := c.Nodes.in(metav1.NamespaceAll)
	return Transient, err == nil && onDifferentNodes(a.PV, b.PV, nodes), err
}

// confinedMounts returns those that have a node affinity, the oldest volume first.
func (c *Cluster) confinedMounts(pod *corev1.Pod) (mounts []Mount) {
	for i := range pod.Spec.Volumes {
		claim, _ := c.claim(pod.Namespace, ClaimName(pod, &pod.Spec.Volumes[i]))
		if claim == nil || ClaimWaits(claim) {
			continue
		}
		if pv := c.PVs[claim.Spec.VolumeName]; len(affinityOf(pv)) > 0 {
			mounts = append(mounts, Mount{Claim: claim, PV: pv, Class: c.Classes[storagehelpers.GetPersistentVolumeClass(pv)]})
		}
	}
	slices.SortStableFunc(mounts, func(a, b Mount) int { return CreatedAt(a.PV).Compare(CreatedAt(b.PV)) })
	return mounts
}

// isNewBeside reports whether the volume was made for its claim after the other claim had come for an existing volume.
// Any other volume is likely to have data.
func (m Mount) isNewBeside(other Mount) bool {
	return m.isMadeForClaim() && !other.isMadeForClaim() && !CreatedAt(m.PV).Before(other.Claim.CreationTimestamp.Time)
}

func (m Mount) isMadeForClaim() bool {
	// A name need not have the UID. A static volume may be younger than its claim, but has no provisioner.
	provisionedLater := m.PV.Annotations[wellknown.AnnProvisionedBy] != "" && CreatedAt(m.PV).After(m.Claim.CreationTimestamp.Time)
	return volume.NamedAfter(m.PV.Name, m.Claim.UID) || provisionedLater
}

// cause has no command to copy, because only the user knows whether a volume is empty.
func (c Conflict) cause() string {
	cause := fmt.Sprintf("pod %s cannot be scheduled: no node can reach the volumes of both PVC %s and PVC %s. ",
		c.Pod.Name, c.Older.Claim.Name, c.Newer.Claim.Name)
	kept, fresh := c.Older, c.Newer
	if kept.isNewBeside(fresh) { // Times have whole seconds.
		kept, fresh = fresh, kept
	}
	if !fresh.isNewBeside(kept) {
		return cause + "Both may contain data, and deleting a PVC can erase it. Only if one is still empty, delete that PVC and then the pod, and recreate both"
	}
	cause += fmt.Sprintf("Keep PVC %s, which has an earlier volume. If the new PVC %s is still empty, delete it and then the pod, and recreate both; "+
		"that can erase whatever is on its volume", kept.Claim.Name, fresh.Claim.Name)
	if rebind.Offers(fresh.Class, fresh.PV) {
		cause += fmt.Sprintf(". Before that, annotate PersistentVolume %s with %s=%s, or the PVC gets it back", fresh.PV.Name, wellknown.AnnRebind, rebind.Never)
	}
	return cause
}

// contradict reports whether no labels can match a term of each.
func contradict(first, second []corev1.NodeSelectorTerm) bool {
	for _, a := range first {
		for _, b := range second {
			if !termsContradict(a, b) {
				return false
			}
		}
	}
	return true
}

func termsContradict(first, second corev1.NodeSelectorTerm) bool {
	for _, a := range first.MatchExpressions {
		for _, b := range second.MatchExpressions {
			bothList := a.Operator == corev1.NodeSelectorOpIn && b.Operator == corev1.NodeSelectorOpIn
			if a.Key == b.Key && bothList && !sets.New(a.Values...).HasAny(b.Values...) {
				return true
			}
		}
	}
	return false
}

// onDifferentNodes reports whether each volume has a node, and none has both. Two drivers rarely use the same keys.
func onDifferentNodes(a, b *corev1.PersistentVolume, nodes []*corev1.Node) bool {
	ofA := matching(nodes, affinityOf(a))
	ofB := matching(nodes, affinityOf(b))
	return len(ofA) > 0 && len(ofB) > 0 && len(matching(ofA, affinityOf(b))) == 0
}

// mountOf returns the newer of the two mounts that has this driver; "" prefers any CSI driver.
func (c Conflict) mountOf(driver string) (_ Mount, found bool) {
	for _, m := range []Mount{c.Newer, c.Older} {
		if own := locate.VolumeDriver(m.PV); own != locate.NoDriver && (driver == "" || driver == own) {
			return m, true
		}
	}
	return c.Newer, driver == ""
}
