package explain

import (
	"context"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Claim explains what would be done for the claim now. It writes nothing, never reads the contents
// of Secrets, and calls at most GetCapacity of the driver. It returns ErrNoObject if the claim does
// not exist. Any other error is about an object that cannot be read.
func (x *Explainer) Claim(ctx context.Context, namespace, name string) (*ClaimExplanation, error) {
	claim, err := x.readClaim(ctx, namespace, name)
	if err != nil {
		return nil, err
	}
	expl := &ClaimExplanation{
		Claim:        claim,
		selectedNode: volume.SelectedNode(claim),
		clock:        x.clock,
	}

	if err := x.explainClaim(ctx, expl); err != nil {
		return nil, err
	}
	x.observeClaim(ctx, expl)
	x.observeSidecar(&expl.Explanation, x.sidecarHealth(expl.selectedNode, expl.record), expl.record)

	callsDriver := expl.Plan != nil && expl.Answer != AnswerRefuse && expl.Answer != AnswerNoDriver
	if callsDriver {
		x.noteCreateCall(expl)
	}
	x.conclude(&expl.Explanation)
	expl.noteProvisioningRetry(x.RetryMax)

	// This comes after conclude, because the status doesn't depend on other sidecars' operations.
	if x.Surroundings != nil && x.Surroundings.OthersErr != nil {
		expl.downgradeToUnknown(checkNoOperation.Type, x.Surroundings.OthersErr.Error())
	}
	return expl, nil
}

// readClaim is like findClaim, but a missing claim is an error.
func (x *Explainer) readClaim(ctx context.Context, namespace, name string) (*corev1.PersistentVolumeClaim, error) {
	key := types.NamespacedName{Namespace: namespace, Name: name}
	claim, err := x.findClaim(ctx, key)
	if err != nil {
		return nil, fmt.Errorf("read PVC %s: %w", key, err)
	}
	if claim == nil {
		return nil, x.missingClaimError(ctx, key)
	}
	return claim, nil
}

// findClaim returns the complete claim from the API server, or nil if there is none. The cache won't
// do, because it keeps only some fields of claims without a provisioner.
func (x *Explainer) findClaim(ctx context.Context, key types.NamespacedName) (*corev1.PersistentVolumeClaim, error) {
	if claim := x.allClaims[key]; claim != nil {
		return claim, nil
	}
	if x.named != nil && x.named.key == key {
		return x.named.claim, x.named.err
	}

	claim, err := x.Reader.Client.CoreV1().PersistentVolumeClaims(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	return claim, err
}

// explainClaim runs the checks of the controllers. A claim either continues a CreateVolume
// operation that is recorded in a Lease, or starts a new one.
func (x *Explainer) explainClaim(ctx context.Context, expl *ClaimExplanation) error {
	records, recordsErr := x.operationRecords(ctx)
	current, leftovers := x.operationsOfClaim(records, expl.Claim)

	var leftoverLocations []string
	for _, record := range leftovers {
		location := waits.Where(record)
		leftoverLocations = append(leftoverLocations, location)
		expl.addNotef("An earlier operation may have left a volume: see %s.", location)
	}

	if current != nil {
		expl.record = current
		x.explainResume(ctx, expl, *current.Operation)
		return nil
	}

	class := x.Reader.Cache.Class(volume.ClassName(expl.Claim))
	if err := x.explainNewOperation(ctx, expl, class); err != nil {
		return err
	}

	// The checks above have assumed that no operation is in flight, which may not be certain.
	switch {
	case len(leftoverLocations) > 0:
		expl.downgradeToUnknown(checkNoOperation.Type,
			"an earlier operation is recorded in "+strings.Join(leftoverLocations, " and "))
	case recordsErr != nil:
		expl.downgradeToUnknown(checkNoOperation.Type, recordsErr.Error())
	case x.Operations != nil && x.Operations.ReadOnly:
		expl.downgradeToUnknown(checkNoOperation.Type, "operations are not recorded (--operation-leases=false)")
	}
	return nil
}
