package locate

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/intree"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Described returns the operation of a record. Of one that cannot be replayed, such as a copy from a backup, it has the
// names that can be read, and no request.
func Described(record operations.Record) *operations.Operation {
	if record.Operation != nil {
		return record.Operation
	}
	op := &operations.Operation{Driver: record.Lease.Labels[wellknown.LabelOperationsOf]}
	_ = json.Unmarshal([]byte(record.Lease.Annotations[wellknown.AnnOperation]), op) // record.Err says what is wrong
	return op
}

// HasVolume reports whether pv, which may be nil, has the volume of the operation. In node deployment it may be the
// volume of another node; current is the topology that the operation's node has now, nil if unknown.
func HasVolume(pv *corev1.PersistentVolume, op *operations.Operation, current *csi.Topology) bool {
	if pv == nil || pv.Name != op.VolumeName || pv.Spec.CSI != nil && pv.Spec.CSI.Driver != op.Driver {
		return false
	}
	var known []*csi.Topology
	if recorded := op.Request.GetAccessibilityRequirements().GetPreferred(); len(recorded) > 0 {
		known = append(known, recorded[0])
	}
	if current != nil {
		known = append(known, current)
	}

	translator := options.NewTranslator(klog.Logger{})
	return len(known) == 0 || slices.ContainsFunc(known, func(local *csi.Topology) bool {
		return !intree.OnOtherNode(provisioning.Settings{Driver: op.Driver}, translator, pv, op.Node, local)
	})
}

// IsSaved reads whether a PersistentVolume has the volume of the operation.
func IsSaved(ctx context.Context, client kubernetes.Interface, op *operations.Operation) (bool, error) {
	if op.VolumeName == "" {
		return false, nil
	}
	pv, err := (&lookup.Reader{Client: client}).PV(ctx, op.VolumeName)
	if err != nil || pv == nil || op.Node == "" || (provisioning.Settings{Driver: op.Driver}).MadeOn(pv, op.Node) {
		return HasVolume(pv, op, nil), err
	}
	node, err := client.CoreV1().Nodes().Get(ctx, op.Node, metav1.GetOptions{})
	switch saved := HasVolume(pv, op, nil); {
	case err == nil:
		return HasVolume(pv, op, &csi.Topology{Segments: node.Labels}), nil
	case saved, apierrors.IsNotFound(err):
		return saved, nil
	}
	return false, fmt.Errorf("check whether node %s can reach PersistentVolume %s: %w", op.Node, pv.Name, err)
}
