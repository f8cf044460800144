package status

// A StorageClass can ask the sidecar to rebind: a PVC that is deleted and created again then gets
// its earlier volume instead of a new one. This file predicts the sidecar's decision for a waiting
// PVC, with the same code that the sidecar uses (package rebind).

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// namespaceCreation is the result of reading when a namespace was created.
type namespaceCreation struct {
	// time is zero if the namespace couldn't be read.
	time time.Time
	err  error
}

// readRebindCandidates fills s.rebindCandidates and s.namespaces. The PVCs, PersistentVolumes and
// StorageClasses must have been listed.
func (s *clusterState) readRebindCandidates(ctx context.Context, client kubernetes.Interface) {
	s.rebindCandidates = map[types.NamespacedName][]*corev1.PersistentVolume{}
	s.namespaces = map[string]namespaceCreation{}

	for _, pv := range s.pvs {
		claimKey := deleteguard.ClaimOf(pv)
		claim := s.claims[claimKey]
		if !rebind.IsWaiting(claim) { // This includes a PVC that doesn't exist.
			continue
		}
		class := s.Classes[volume.ClassName(claim)]
		if !rebind.Enabled(class) {
			continue
		}
		s.rebindCandidates[claimKey] = append(s.rebindCandidates[claimKey], pv)

		// Some classes rebind only the volumes that aren't older than the PVC's namespace.
		_, isNamespaceRead := s.namespaces[claimKey.Namespace]
		if !isNamespaceRead && rebind.ChecksNamespace(class) {
			s.namespaces[claimKey.Namespace] = readNamespaceCreation(ctx, client, claimKey.Namespace)
		}
	}
}

func readNamespaceCreation(ctx context.Context, client kubernetes.Interface, name string) namespaceCreation {
	namespace, err := client.CoreV1().Namespaces().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return namespaceCreation{err: err}
	}
	return namespaceCreation{time: namespace.CreationTimestamp.Time}
}

// rebindDecision predicts whether the sidecar gives a PVC the volume of an earlier PVC with the
// same name. It returns the zero Decision if the question doesn't arise.
func (d *driver) rebindDecision(claim *corev1.PersistentVolumeClaim) rebind.Decision {
	if d.serving().IsOriginal() {
		return rebind.Decision{} // external-provisioner never rebinds.
	}
	// A PVC for which a PersistentVolume has already been provisioned only waits to be bound.
	if pv := d.pvByClaimUID[claim.UID]; pv != nil && volume.NamedAfter(pv.Name, claim.UID) {
		return rebind.Decision{}
	}

	facts := rebind.BindingFacts{
		Settings:      d.settings(),
		Claim:         claim,
		Class:         d.Classes[volume.ClassName(claim)],
		Circumstances: d.rebindCircumstances(claim),
	}
	claimKey := types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}
	for _, pv := range d.rebindCandidates[claimKey] {
		facts.Volumes = append(facts.Volumes, rebind.VolumeOf(facts.Settings, pv, facts.Class, d.now))
	}
	return rebind.Decide(facts)
}

// rebindCircumstances returns the facts that rebinding depends on, but the PVC itself doesn't show.
func (d *driver) rebindCircumstances(claim *corev1.PersistentVolumeClaim) rebind.Circumstances {
	hasUnfinishedOperation := slices.ContainsFunc(d.ownRecords, func(record operations.Record) bool {
		return record.Operation != nil && record.Operation.Claim.UID == claim.UID && !record.Finished()
	})
	return rebind.Circumstances{
		HasOperation:     hasUnfinishedOperation,
		NamespaceCreated: d.namespaces[claim.Namespace].time,
	}
}
