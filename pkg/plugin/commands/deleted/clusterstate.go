package deleted

import (
	"cmp"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// clusterState is the state of the cluster as the commands have read it. All decisions are made from a
// cluster state. read.go fills it.
type clusterState struct {
	// inventory has the StorageClasses, and the pods and Leases that show the sidecars.
	inventory *locate.Inventory
	// now is the API server's time when the cluster state was read.
	now time.Time
	// callerOptions are the flags of the command. They are used for a sidecar that can't be seen.
	callerOptions *options.Options

	// namespace is the namespace of the claims, or "" for all namespaces.
	namespace string
	claims    map[types.NamespacedName]*corev1.PersistentVolumeClaim
	// pvs are the PVs of the whole cluster, even if namespace is set.
	pvs []*corev1.PersistentVolume
	// attachments are indexed by PV name. They may be incomplete if attachmentsErr is set.
	attachments    map[string][]*storagev1.VolumeAttachment
	attachmentsErr error
	// namespaces has an entry for each namespace in which a volume has its claim.
	namespaces map[string]namespaceFacts
	// nodes is nil if the nodes can't be read, or if no volume depends on a node.
	nodes undo.NodeCheck

	// workloadsByNamespace is filled on demand, and only by undelete.
	workloadsByNamespace map[string]workloads
	// reverted names the PVs on which the API server has not kept the Retain that undelete wrote.
	reverted sets.Set[string]
	// retainedUnderClaim names the PVs that this run gave Retain while their claim still had them.
	// managedFields don't show that if the release has followed within the same second.
	retainedUnderClaim sets.Set[string]
	// doubts say, by PV name, why a write of undelete may have come too late to save the data.
	doubts map[string]string

	// byClaim has the volumes of the namespace by the name in their claimRef. index sets it.
	byClaim map[types.NamespacedName][]*volume
	// byFormerName has the volumes that --as-claim has renamed, by their earlier claim. index sets it.
	byFormerName map[types.NamespacedName][]*volume
	// byPVName has the same volumes as byClaim. index sets it.
	byPVName map[string]*volume
	// claimsByOwner has the claims by the UID of each of their owners. index sets it.
	claimsByOwner map[types.UID][]*corev1.PersistentVolumeClaim
	// drivers has the driver of each PV by its name. index sets it.
	drivers map[string]*driver
}

// namespaceFacts show whether a namespace is still the one in which a volume was created.
type namespaceFacts struct {
	created time.Time
	// deleted is zero unless the namespace is Terminating.
	deleted time.Time
	// isMissing reports that the namespace is gone or Terminating.
	isMissing bool
	// err is why the namespace couldn't be read. The other fields are zero then.
	err error
}

// index groups the PVs by driver and by claim, and finds the sidecar of each driver.
func (s *clusterState) index() {
	s.drivers = map[string]*driver{}
	for _, pv := range s.pvs {
		s.inventory.NoteVolume(pv)
		name := locate.VolumeDriver(pv)
		if s.drivers[name] == nil {
			s.drivers[name] = &driver{name: name, notCSI: name == locate.NoDriver}
		}
		s.drivers[name].volumes = append(s.drivers[name].volumes, pv)
	}

	for _, record := range s.inventory.Records() {
		if d := s.drivers[locate.Described(record).Driver]; d != nil {
			d.records = append(d.records, record)
		}
	}

	var csiDrivers []string
	for name := range s.drivers {
		if name != locate.NoDriver {
			csiDrivers = append(csiDrivers, name)
		}
	}
	s.inventory.Assign(csiDrivers...)
	for _, name := range csiDrivers {
		s.findSidecar(s.drivers[name])
	}

	s.indexClaims()
}

// indexClaims sets the indexes of the volumes and claims. It must be repeated after a claim or a PV
// has changed.
func (s *clusterState) indexClaims() {
	s.byClaim = map[types.NamespacedName][]*volume{}
	s.byFormerName = map[types.NamespacedName][]*volume{}
	s.byPVName = map[string]*volume{}
	for _, pv := range lists.Filter(s.pvs, s.covers) {
		v := s.newVolume(pv, s.claims[deleteguard.ClaimOf(pv)], s.drivers[locate.VolumeDriver(pv)])
		s.byClaim[v.claimKey] = append(s.byClaim[v.claimKey], v)
		s.byPVName[pv.Name] = v
		if former := (types.NamespacedName{Namespace: v.claimKey.Namespace, Name: v.formerName()}); former.Name != "" {
			s.byFormerName[former] = append(s.byFormerName[former], v)
		}
	}

	s.claimsByOwner = map[types.UID][]*corev1.PersistentVolumeClaim{}
	for _, claim := range s.claims {
		for _, owner := range claim.OwnerReferences {
			s.claimsByOwner[owner.UID] = append(s.claimsByOwner[owner.UID], claim)
		}
	}
}

// covers reports whether the PV refers to a claim in the cluster state's namespace, so that the cluster state
// has that claim if it exists.
func (s *clusterState) covers(pv *corev1.PersistentVolume) bool {
	if pv.Spec.ClaimRef == nil {
		return false
	}
	return s.namespace == "" || s.namespace == pv.Spec.ClaimRef.Namespace
}

// findVolumes returns the volumes that match, sorted by name.
func (s *clusterState) findVolumes(matches func(*volume) bool) []*volume {
	return sortedByName(lists.Filter(slices.Collect(maps.Values(s.byPVName)), matches))
}

func sortedByName(volumes []*volume) []*volume {
	slices.SortFunc(volumes, func(a, b *volume) int { return cmp.Compare(a.pv.Name, b.pv.Name) })
	return volumes
}

// volumesOfClaimName returns the volumes that have the name in their claimRef, or had it until
// --as-claim renamed them. They are sorted by name.
func (s *clusterState) volumesOfClaimName(namespace, claim string) []*volume {
	key := types.NamespacedName{Namespace: namespace, Name: claim}
	return sortedByName(slices.Concat(s.byClaim[key], s.byFormerName[key]))
}

// volumeByName returns the volume whose PV has the name, or nil.
func (s *clusterState) volumeByName(pvName string) *volume { return s.byPVName[pvName] }

// volumeOf returns the volume that the claim names. It returns nil if there is no such volume, or if
// its claimRef has another name.
func (s *clusterState) volumeOf(claim *corev1.PersistentVolumeClaim) *volume {
	for _, v := range s.byClaim[keyOf(claim)] {
		if v.pv.Name == claim.Spec.VolumeName {
			return v
		}
	}
	return nil
}

// pvsOf returns the PVs that have the name in their claimRef.
func (s *clusterState) pvsOf(claim types.NamespacedName) []*corev1.PersistentVolume {
	var pvs []*corev1.PersistentVolume
	for _, v := range s.byClaim[claim] {
		pvs = append(pvs, v.pv)
	}
	return pvs
}

// hasPV reports whether a PV with the name exists, whichever claim it belongs to.
func (s *clusterState) hasPV(name string) bool {
	return slices.ContainsFunc(s.pvs, func(pv *corev1.PersistentVolume) bool { return pv.Name == name })
}

// isDeleted reports whether the claim is Terminating, or is about to be deleted with its namespace
// or its pod. It is false for nil.
func (s *clusterState) isDeleted(claim *corev1.PersistentVolumeClaim) bool {
	if claim == nil {
		return false
	}
	return !s.deletedAt(claim).IsZero() || isOwnedByScaledDownReplica(claim)
}

// deletedAt returns when the claim, or else its namespace, was deleted. It returns the zero time if
// neither is Terminating, or if the claim is nil.
func (s *clusterState) deletedAt(claim *corev1.PersistentVolumeClaim) time.Time {
	if claim == nil {
		return time.Time{}
	}
	if claim.DeletionTimestamp != nil {
		return claim.DeletionTimestamp.Time
	}
	return s.namespaces[claim.Namespace].deleted
}

// isRecreated reports whether the claim has a new volume while an earlier volume of its name still
// exists. Volumes that a rescue or a migration has left behind don't count.
func (s *clusterState) isRecreated(claim *corev1.PersistentVolumeClaim) bool {
	current := s.volumeOf(claim)
	if current == nil || current.state != inUse || current.isRescued() {
		return false
	}
	return slices.ContainsFunc(s.byClaim[current.claimKey], func(v *volume) bool {
		return v.lacksClaim() && !s.isMigrationLeftover(v, request{})
	})
}

func keyOf(claim *corev1.PersistentVolumeClaim) types.NamespacedName {
	return types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}
}
