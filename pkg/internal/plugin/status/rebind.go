package status

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	csitranslation "k8s.io/csi-translation-lib"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// namespaceAge is when a namespace was created, or why that is unknown.
type namespaceAge struct {
	created time.Time
	err     error
}

// readNamesakes finds the volumes of earlier claims for the pending claims of classes that rebind, and reads the
// namespaces whose age matters for them. It must be called after the lists.
func (s *snapshot) readNamesakes(ctx context.Context, client kubernetes.Interface) {
	s.namesakes, s.namespaces = map[types.NamespacedName][]*corev1.PersistentVolume{}, map[string]namespaceAge{}
	for _, pv := range s.pvs {
		name := guard.ClaimOf(pv)
		claim := s.claims[name]
		if !rebind.IsWaiting(claim) || !rebind.Enabled(s.Classes[volume.ClassName(claim)]) {
			continue
		}
		s.namesakes[name] = append(s.namesakes[name], pv)
		if _, read := s.namespaces[name.Namespace]; read || !rebind.ChecksNamespace(s.Classes[volume.ClassName(claim)]) {
			continue
		}
		var age namespaceAge
		if namespace, err := client.CoreV1().Namespaces().Get(ctx, name.Namespace, metav1.GetOptions{}); err != nil {
			age.err = err
		} else {
			age.created = namespace.CreationTimestamp.Time
		}
		s.namespaces[name.Namespace] = age
	}
}

// rebindOf returns what the sidecar decides about the claim and the volumes of earlier ones.
func (d *driver) rebindOf(claim *corev1.PersistentVolumeClaim) rebind.Decision {
	if d.original {
		return rebind.Decision{}
	}
	// A claim whose own volume is saved only waits to be bound.
	if own := d.provisioned[claim.UID]; own != nil && volume.NamedAfter(own.Name, claim.UID) {
		return rebind.Decision{}
	}
	settings := d.settings()
	f := rebind.Facts{
		Settings: settings, Claim: claim, Class: d.Classes[volume.ClassName(claim)], Circumstances: d.circumstancesOf(claim),
	}
	for _, pv := range d.namesakes[types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}] {
		f.Volumes = append(f.Volumes, rebind.VolumeOf(settings, pv, f.Class, d.now))
	}
	return rebind.Decide(f)
}

// settings returns those of the sidecar, or the defaults if they cannot be read.
func (d *driver) settings() provisioning.Settings {
	var settings provisioning.Settings
	if sidecars := d.SidecarsOf(d.name); len(sidecars) > 0 && sidecars[0].Options != nil {
		settings = sidecars[0].Options.Provisioning.Settings
	}
	settings.Driver, settings.DeleteDelay = d.name, ptr.Deref(d.delayFlag(), 0)
	settings.InTree, _ = csitranslation.New().GetInTreeNameFromCSIName(d.name) // empty if there is none
	return settings
}

func (d *driver) circumstancesOf(claim *corev1.PersistentVolumeClaim) rebind.Circumstances {
	isOfClaim := func(r operations.Record) bool {
		return r.Operation != nil && r.Operation.Claim.UID == claim.UID && !r.Finished()
	}
	return rebind.Circumstances{HasOperation: slices.ContainsFunc(d.recorded, isOfClaim), NamespaceCreated: d.namespaces[claim.Namespace].created}
}
