package audit

import corev1 "k8s.io/api/core/v1"

// Report is what an audit has found. Its slices are sorted, and are empty if nothing was found.
type Report struct {
	// Driver is the driver's name.
	Driver string `json:"driver"`
	// Volumes is the number of volumes that the driver lists.
	Volumes int `json:"volumes"`
	// PersistentVolumes is the number of PersistentVolumes whose volume the driver should list.
	PersistentVolumes int `json:"persistentVolumes"`
	// UnboundClaims is the number of the driver's PVCs that are not bound. The volume of such a PVC
	// may already exist.
	UnboundClaims int `json:"unboundClaims"`
	// Unaccounted are the volumes whose ID no PersistentVolume has. That does not prove that they
	// are unused.
	Unaccounted []ListedVolume `json:"unaccountedVolumes"`
	// InUse repeats the volumes of Unaccounted that show signs of use, together with those signs.
	InUse []UsedVolume `json:"volumesInUse,omitempty"`
	// Missing are the PersistentVolumes whose volume the driver does not list.
	Missing []PersistentVolume `json:"missingVolumes"`
}

// ListedVolume is a volume that the driver lists.
type ListedVolume struct {
	ID string `json:"volumeID"`
	// CapacityBytes is zero if the driver does not report a capacity.
	CapacityBytes int64 `json:"capacityBytes,omitempty"`
	// Claim is the unbound PVC that the volume is being provisioned for, as namespace/name. It is
	// empty unless the ID contains the volume name or the UID of such a PVC.
	Claim string `json:"claim,omitempty"`
	// InUse means that the volume is also in Report.InUse, and must be kept.
	InUse bool `json:"inUse,omitempty"`
}

// UsedVolume is a volume with its signs of use.
type UsedVolume struct {
	ListedVolume
	// PublishedNodes are the IDs of the nodes to which the driver has published the volume.
	PublishedNodes []string `json:"publishedNodeIDs,omitempty"`
	// Resembles is the name of a PersistentVolume in Report.Missing whose handle looks like another
	// spelling of the volume's ID. It is empty if there is none.
	Resembles string `json:"resembles,omitempty"`
}

// PersistentVolume describes a PersistentVolume whose volume the driver does not list.
type PersistentVolume struct {
	Name string `json:"name"`
	// VolumeID is the PersistentVolume's volume handle.
	VolumeID string `json:"volumeID"`
	// Phase is the PersistentVolume's status.phase.
	Phase corev1.PersistentVolumePhase `json:"phase"`
	// Claim is the PVC in the PersistentVolume's claimRef, as namespace/name. It is empty if there
	// is none.
	Claim string `json:"claim,omitempty"`
	// Deleting means that the PersistentVolume has a deletion timestamp, so its volume may already
	// have been deleted.
	Deleting bool `json:"deleting,omitempty"`
}
