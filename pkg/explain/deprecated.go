package explain

import (
	"context"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
)

// WithoutDriver explains a claim while the driver is not connected. cause is why it is not.
//
// Deprecated: Call Claim with Surroundings.DriverErr, which also explains claims that do not wait
// for the driver.
func (x *Explainer) WithoutDriver(ctx context.Context, namespace, name string, cause error) (*ClaimExplanation, error) {
	claim, err := x.readClaim(ctx, namespace, name)
	if err != nil {
		return nil, err
	}

	expl := &ClaimExplanation{Claim: claim, Answer: AnswerNoDriver}
	expl.addClusterCheck("DriverConnected", "the driver is connected", CheckFailed, cause.Error())

	// observeEvents records its error in the explanation.
	events, _ := x.observeEvents(ctx, &expl.Explanation, claim)
	facts := waits.ClaimFacts{Claim: claim, Events: events}
	expl.LastFailure = (*Failure)(facts.LastFailure())

	x.conclude(&expl.Explanation)
	return expl, nil
}

// LastFailure returns the newest warning about the provisioning or deletion of the object with that
// UID, or nil if there is none. Failed attempts take precedence over other warnings. Failures of
// kube-controller-manager to hand a claim over are left out. The API server keeps events only for
// a limited time.
//
// Deprecated: Each call makes the API server read all events of the namespace. Explainer.Claim
// returns the failure too.
func LastFailure(ctx context.Context, client kubernetes.Interface, namespace string, uid types.UID) (*Failure, error) {
	events, err := readEvents(ctx, client, namespace, uid)
	return (*Failure)(waits.LastFailure(events)), err
}
