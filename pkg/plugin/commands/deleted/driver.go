package deleted

import (
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
)

// driver is what the commands can see of a CSI driver and its provisioning sidecar.
type driver struct {
	name string
	// notCSI marks the one entry that stands for all volumes without a CSI driver. It has no sidecar.
	notCSI  bool
	volumes []*corev1.PersistentVolume
	// records are the CreateVolume operations that the sidecar has stored in Leases.
	records []operations.Record
	// objects has the sidecar's settings and view of the cluster, from which the packages deleteguard and
	// rebind predict what the sidecar does.
	objects deleteguard.Objects
	// pods are the pods that have the sidecar.
	pods []*corev1.Pod
	// leaderLease is the driver's leader Lease, even if it has expired, or nil.
	leaderLease *coordinationv1.Lease

	// serving says which program is seen to serve the driver, and with which --delete-delay.
	serving retention.Serving
	// isActive reports that a sidecar of either program is seen to work.
	isActive bool
}

// noDelayReason says why no delete delay applies to the driver's volumes. It returns "" if a delay
// may apply.
func (d *driver) noDelayReason() string {
	switch {
	case d.notCSI:
		return "it is not a CSI volume, so no delete delay applies"
	case d.serving.IsOriginal():
		return "external-provisioner deletes a released volume immediately"
	}
	return ""
}

// findSidecar fills in what the cluster state shows about the driver's sidecar.
func (s *clusterState) findSidecar(d *driver) {
	sidecars := s.inventory.SidecarsOf(d.name)
	leadership := s.inventory.Leadership(d.name, d.records)
	d.serving = leadership.Serving(s.callerOptions, sidecars...)
	d.isActive = d.serving.IsOurs() || s.inventory.Health(d.name, leadership, "", s.now).State == locate.Active
	d.leaderLease = leadership.LeaderLease()
	d.pods = locate.PodsOf(sidecars)

	// The flags of the command apply only if the sidecar's own flags can't be seen.
	flags := s.callerOptions
	if len(sidecars) > 0 && sidecars[0].Options != nil {
		flags = sidecars[0].Options.Options
	}
	settings := flags.Provisioning.Settings
	settings.DeleteDelay = ptr.Deref(d.serving.DelayFlag, 0)

	lists := waits.Lists{
		Driver:      d.name,
		Volumes:     d.volumes,
		All:         s.pvs,
		Claims:      s.claims,
		Classes:     s.inventory.Classes,
		Attachments: s.attachments,
	}
	d.objects = lists.Objects(settings, flags.Node.Enabled, s.now)
	d.objects.Circumstances = func(claim *corev1.PersistentVolumeClaim) rebind.Circumstances {
		return rebind.Circumstances{NamespaceCreated: s.namespaces[claim.Namespace].created}
	}
}
