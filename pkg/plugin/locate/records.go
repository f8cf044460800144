package locate

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// This file interprets records. A record is a Lease in which the sidecar stores an operation, that
// is, its CreateVolume request for one claim, until the volume has a PersistentVolume.

// recordReader reads the records of all namespaces, where any tenant can write some. Its limit is the
// size of an object's annotations, which is the most that a request could have without compression.
var recordReader = operations.Reader{MaxRequestBytes: 256 << 10}

// dated sets the time at which the records were requested, and returns them.
func dated(records []operations.Record, asOf time.Time) []operations.Record {
	for i := range records {
		records[i].AsOf = asOf
	}
	return records
}

// Described returns the operation that a record describes, and never nil. If the sidecar cannot
// replay the record, for example because it is a copy from a backup, the result is a partial
// operation: it has only the names that can be read, and no request.
func Described(record operations.Record) *operations.Operation {
	if record.Operation != nil {
		return record.Operation
	}

	op := &operations.Operation{Driver: record.Lease.Labels[wellknown.LabelOperationsOf]}
	// The error is not needed, because record.Err already says what is wrong.
	_ = json.Unmarshal([]byte(record.Lease.Annotations[wellknown.AnnOperation]), op)
	return op
}

// HasVolume reports whether pv stands for the volume that op creates: pv has the volume's name, and
// belongs neither to another CSI driver nor to another node. It is false for a nil pv. current is the
// present topology of the operation's node, or nil if that is unknown.
func HasVolume(pv *corev1.PersistentVolume, op *operations.Operation, current *csi.Topology) bool {
	if pv == nil || pv.Name != op.VolumeName {
		return false
	}
	if pv.Spec.CSI != nil && pv.Spec.CSI.Driver != op.Driver {
		return false
	}

	// In node deployment, a PersistentVolume of that name may have the volume of another node. The
	// topology of the operation's node decides, either as it was recorded or as it is at present.
	var topologies []*csi.Topology
	if preferred := op.Request.GetAccessibilityRequirements().GetPreferred(); len(preferred) > 0 {
		// In a request for a selected node, the first preferred topology contains that node. Outside
		// node deployment, op.Node is empty, and OnOtherNode ignores the topology.
		topologies = append(topologies, preferred[0])
	}
	if current != nil {
		topologies = append(topologies, current)
	}
	if len(topologies) == 0 {
		return true
	}

	settings := provisioning.Settings{Driver: op.Driver}
	translator := options.NewTranslator(klog.Logger{})
	for _, topology := range topologies {
		mayBeOnOperationNode := !provisioning.OnOtherNodeOnceTranslated(settings, translator, pv, op.Node, topology)
		if mayBeOnOperationNode {
			return true
		}
	}
	return false
}

// IsSaved reports whether a PersistentVolume exists for the volume that op creates, as HasVolume
// defines it. It reads that PersistentVolume and, if necessary, the operation's node. With an error,
// the result is false and the answer is unknown.
func IsSaved(ctx context.Context, client kubernetes.Interface, op *operations.Operation) (bool, error) {
	if op.VolumeName == "" {
		return false, nil
	}
	reader := &lookup.Reader{Client: client}
	pv, err := reader.PV(ctx, op.VolumeName)
	if err != nil || pv == nil {
		return false, err
	}
	matchesRecord := HasVolume(pv, op, nil)

	// The node's present topology matters only if another node may have provisioned the volume.
	settings := provisioning.Settings{Driver: op.Driver}
	if op.Node == "" || settings.MadeOn(pv, op.Node) {
		return matchesRecord, nil
	}

	node, err := client.CoreV1().Nodes().Get(ctx, op.Node, metav1.GetOptions{})
	switch {
	case err == nil:
		return HasVolume(pv, op, &csi.Topology{Segments: node.Labels}), nil
	case matchesRecord || apierrors.IsNotFound(err):
		// The record alone answers the question, or the node is gone and can add nothing.
		return matchesRecord, nil
	}
	return false, fmt.Errorf("check whether node %s can reach PersistentVolume %s: %w", op.Node, pv.Name, err)
}
