package explain

import (
	"context"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
)

// WithoutDriver is Claim while the driver is not connected, because of cause.
//
// Deprecated: Call Claim with Surroundings.DriverErr, which also explains claims that do not wait for the driver.
func (x *Explainer) WithoutDriver(ctx context.Context, namespace, name string, cause error) (*ClaimExplanation, error) {
	claim, err := x.readClaim(ctx, namespace, name)
	if err != nil {
		return nil, err
	}
	e := &ClaimExplanation{Claim: claim, Explanation: Explanation{Answer: AnswerNoDriver}}
	e.addObserved("DriverConnected", "the driver is connected", CheckFailed, cause.Error())
	events, _ := x.observeEvents(ctx, &e.Explanation, claim) // The explanation has the error.
	e.LastFailure = (*Failure)(waits.ClaimFacts{Claim: claim, Events: events}.LastFailure())
	x.conclude(&e.Explanation)
	return e, nil
}

// LastFailure returns the newest warning about the provisioning or deletion of the object with that UID, nil if there is
// none. Failed attempts come first. The API server keeps events for a limited time. Failures of kube-controller-manager
// to hand a claim over are left out.
//
// Deprecated: Each call makes the API server read all events of the namespace. Explainer.Claim returns the failure too.
func LastFailure(ctx context.Context, client kubernetes.Interface, namespace string, uid types.UID) (*Failure, error) {
	events, err := readEvents(ctx, client, namespace, uid)
	return (*Failure)(waits.LastFailure(events)), err
}
