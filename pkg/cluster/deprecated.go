package cluster

import (
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"

	"github.com/csi-sidecars/external-provisioner/pkg/events"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
)

// Events writes events in the background.
//
// Deprecated: Use events.Writer.
type Events struct{ *events.Writer }

// NewEvents returns an Events, whose Run method writes the events.
//
// Deprecated: Use events.NewWriter.
func NewEvents(ctx context.Context, client kubernetes.Interface) *Events {
	return &Events{events.NewWriter(ctx, client)}
}

// Recorder records events of one component.
//
// Deprecated: Use the record.EventRecorder that events.Writer returns.
type Recorder struct{ record.EventRecorder }

// Recorder returns a recorder whose events have this source component. It also logs each event.
func (e *Events) Recorder(component string) *Recorder {
	return &Recorder{e.Writer.Recorder(component)}
}

// QuietRecorder is Recorder without the log lines.
func (e *Events) QuietRecorder(component string) *Recorder {
	return &Recorder{e.Writer.QuietRecorder(component)}
}

// Component returns the source component of the events on claims and PersistentVolumes.
//
// Deprecated: Use events.Component.
func Component(driver, hostname string) string { return events.Component(driver, hostname) }

// PVsByClaimName returns the PersistentVolumes whose claimRef has this namespace and name, with any
// UID, and whose volume handle contains the name. They are sorted by name.
//
// Deprecated: a name in a handle doesn't prove that volumes share data, and each call iterates over
// all PersistentVolumes. Use PVsByHandle or PVsByPath.
func (i *Informers) PVsByClaimName(namespace, name string) []*corev1.PersistentVolume {
	return sortedByName(i.FindPVs(func(pv *corev1.PersistentVolume) bool {
		ref := pv.Spec.ClaimRef
		if ref == nil || name == "" || ref.Namespace != namespace || ref.Name != name {
			return false
		}
		return strings.Contains(i.pvsByHandle.valueOf(pv), name)
	}))
}

// PVsByDirectory returns this driver's PersistentVolumes whose directory has this path. The path may
// begin with the file server.
//
// Deprecated: each call iterates over all PersistentVolumes. Use PVsByPath, with a path that doesn't
// include the server. It returns the volumes on all servers, including hand-written NFS ones.
func (i *Informers) PVsByDirectory(path string) []*corev1.PersistentVolume {
	return i.FindPVs(func(pv *corev1.PersistentVolume) bool {
		d := directory.OfPV(pv)
		return d.Path != "" && (d.Path == path || d.String() == path)
	})
}

// OnPendingClaim registers a handler for the claims of all drivers. It skips the addition or
// deletion of a claim that names a volume, and an update if both versions of the claim name one.
//
// Deprecated: Use OnWaitingClaim, which also covers a claim that names a volume but isn't Bound yet.
func (i *Informers) OnPendingClaim(handler Handler[*corev1.PersistentVolumeClaim]) (synced func() bool, err error) {
	// The function says which claims to ignore.
	return register(i.claims, asClaim, func(obj any) bool { return isBound(obj) || requestedVolume(obj) != "" }, handler)
}

// PendingClaimsOf returns the claims of a StorageClass that have no volume, in no order.
//
// Deprecated: Use WaitingClaimsOf, which also returns a claim that names a volume but isn't Bound yet.
func (i *Informers) PendingClaimsOf(class string) []*corev1.PersistentVolumeClaim {
	return slices.DeleteFunc(i.WaitingClaimsOf(class), func(claim *corev1.PersistentVolumeClaim) bool {
		return claim.Spec.VolumeName != ""
	})
}
