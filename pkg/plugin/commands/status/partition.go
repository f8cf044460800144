package status

// This file assigns the PersistentVolumes, waiting PVCs and operations of a cluster state to their drivers.

import (
	"cmp"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// drivers holds the drivers by name. Objects without a known driver are under locate.NoDriver.
type drivers map[string]*driver

// getOrAdd returns the named driver. If there is none yet, it adds one without any objects.
func (byName drivers) getOrAdd(name string, state *clusterState, v view) *driver {
	if byName[name] == nil {
		byName[name] = &driver{
			clusterState:   state,
			view:           v,
			name:           name,
			pvByClaimUID:   map[types.UID]*corev1.PersistentVolume{},
			claimsBySource: map[string][]*corev1.PersistentVolumeClaim{},
			healthByNode:   map[string]locate.Health{},
			deletionWaits:  map[string]waits.Wait{},
		}
	}
	return byName[name]
}

// partitionByDriver assigns each object to its driver, and leaves out those of non-CSI storage.
// claimsNotCSI is the number of waiting PVCs in the view that are left out for that reason.
func partitionByDriver(state *clusterState, v view) (byName drivers, claimsNotCSI int) {
	byName = drivers{}

	// The PersistentVolumes come first, because NoteVolume learns from them which provisioners
	// aren't CSI drivers. Both kinds are sorted, because a message may quote the first of several
	// objects, and must not change from run to run.
	for _, pvName := range slices.Sorted(maps.Keys(state.pvs)) {
		pv := state.pvs[pvName]
		state.NoteVolume(pv)
		if name := locate.VolumeDriver(pv); name != locate.NoDriver {
			byName.getOrAdd(name, state, v).addVolume(pv)
		}
	}

	for _, claim := range waits.SortedClaims(state.claims, waits.ClaimWaits) {
		name, isCSI := state.driverOf(claim)
		if isCSI {
			byName.getOrAdd(name, state, v).addWaitingClaim(claim)
		} else if v.showsNamespace(claim.Namespace) {
			claimsNotCSI++
		}
	}

	for _, record := range state.records {
		name := cmp.Or(locate.Described(record).Driver, locate.NoDriver)
		d := byName.getOrAdd(name, state, v)
		d.ownRecords = append(d.ownRecords, record)
	}
	return byName, claimsNotCSI
}

func (d *driver) addVolume(pv *corev1.PersistentVolume) {
	d.volumes = append(d.volumes, pv)
	if waits.VolumeWaits(pv) {
		d.waitingPVs = append(d.waitingPVs, pv)
	}

	claimNamespace := ""
	if ref := pv.Spec.ClaimRef; ref != nil {
		d.pvByClaimUID[ref.UID] = pv
		claimNamespace = ref.Namespace
	}
	if d.showsNamespace(claimNamespace) {
		d.volumesInView++
	}
}

func (d *driver) addWaitingClaim(claim *corev1.PersistentVolumeClaim) {
	sourceKey := source.Key(claim)
	d.claimsBySource[sourceKey] = append(d.claimsBySource[sourceKey], claim)
	if d.showsNamespace(claim.Namespace) {
		d.waitingClaims = append(d.waitingClaims, claim)
	}
}

// driverOf returns the driver of the PVC's PersistentVolume or, if there is no such volume, the
// provisioner that the PVC names, or else that of its StorageClass. The name is locate.NoDriver if
// that object names no driver.
func (s *clusterState) driverOf(claim *corev1.PersistentVolumeClaim) (name string, isCSI bool) {
	if pv := s.pvs[claim.Spec.VolumeName]; pv != nil {
		name = locate.VolumeDriver(pv)
		return name, name != locate.NoDriver
	}
	name = s.Classes.DriverOf(claim)
	return name, s.IsCSI(name)
}
