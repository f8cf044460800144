package explain

import (
	"fmt"
	"strings"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// This file tells the user when a failed attempt is retried, and how to retry it at once.

// describeBackoff returns a phrase that says when a failed attempt is repeated.
func (x *Explainer) describeBackoff() string {
	return fmt.Sprintf("after %s, then with exponential backoff of up to %s", x.RetryStart, x.RetryMax)
}

// noteProvisioningRetry adds the command that retries a failing claim at once, unless that would
// not help. It must be called after the Status is set.
func (e *ClaimExplanation) noteProvisioningRetry(maxBackoff time.Duration) {
	wantsVolumeNow := !provisioning.IsOrphaned(e.Claim) && !e.awaitsPod
	isTooSmall := e.LastFailure != nil && strings.Contains(e.LastFailure.Message, hint.RecreateLarger)
	wouldFailAgain := e.Status == StatusBlocked || isTooSmall

	if wantsVolumeNow && !wouldFailAgain {
		e.noteRetryCommand(maxBackoff, "retry now", remedy.RetryProvisioning(e.Claim))
	}
}

// noteRetryCommand adds the command that ends the object's backoff. It adds nothing unless an
// attempt has failed and a sidecar would make another. purpose completes the phrase "To ..., run".
func (e *Explanation) noteRetryCommand(maxBackoff time.Duration, purpose string, retryCommand hint.Line) {
	makesNoAttempt := e.Answer == AnswerNothing || e.Answer == AnswerWait || e.Answer == AnswerNoDriver
	if !e.LastFailure.OfAttempt() || makesNoAttempt || e.hasFailed("SidecarRunning") {
		return
	}

	// The default value may only mean that the sidecar's arguments are unknown.
	limit := delay.Format(maxBackoff)
	defaults := options.New(options.Environment{})
	if maxBackoff == defaults.Work.RetryMax {
		limit += " by default"
	}

	e.addNotef("Failures are retried with a backoff of at most %s (--retry-interval-max). To %s, run %s",
		limit, purpose, hint.Command(retryCommand))
}
