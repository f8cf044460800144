package explain

import (
	"context"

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
