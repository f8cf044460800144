package causes

import (
	"context"
	"crypto/sha256"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// secretSchedule polls provisioner Secrets sparingly. Any failed CreateVolume call might be due to
// the Secret, each claim can have its own Secret, and reads of Secrets are audited.
var secretSchedule = schedule{betweenRounds: 20 * time.Second, maxPerRound: 5}

// newSecretPoller returns a poller that gives up on a claim once it has been failing for oldAfter.
func newSecretPoller(cfg Config) *poller {
	p := newPoller(cfg, secretSchedule)
	p.isWaiting = func(claim types.UID) bool {
		return cfg.Waits(claim) && time.Since(cfg.FailingSince(claim)) < oldAfter
	}
	return p
}

// AwaitSecret queues the claim of a failed attempt again when its provisioner Secret is created or
// its data changes. usedSecret and readErr are the results of reading the Secret for that attempt.
func (w *Waker) AwaitSecret(plan *provisioning.Plan, usedSecret *corev1.Secret, readErr error) {
	ref := plan.Secrets.Provisioner
	// With --node-deployment, thousands of sidecars might poll, so none does.
	runsOnEveryNode := w.cfg.Reader.Node != ""
	switch {
	case ref == nil, runsOnEveryNode, apierrors.IsForbidden(readErr):
		// The claim has no Secret, or this sidecar must not poll it.
		w.secretPoller.forget(plan.Claim.UID)
		return
	case readErr != nil && !apierrors.IsNotFound(readErr):
		// Such an error says nothing about the Secret, so any earlier wait continues.
		return
	}

	usedDigest := digestOf(usedSecret)
	w.secretPoller.await(plan.Claim.UID, causeKey{secret: *ref, digest: usedDigest}, func(ctx context.Context) bool {
		ctx, cancel := context.WithTimeout(ctx, readTimeout)
		defer cancel()
		secret, err := w.cfg.Reader.Secrets.Read(ctx, w.cfg.Client, ref)
		if err != nil {
			// On Forbidden, wake the claim. That ends the polls, and the claim's retry reports the
			// error.
			return apierrors.IsForbidden(err)
		}
		return digestOf(secret) != usedDigest
	})
}

// secretDigest is a hash of a Secret's data, and is zero for a missing Secret. Comparing resource
// versions instead would cause needless calls if a controller kept updating the metadata.
type secretDigest [sha256.Size]byte

func digestOf(secret *corev1.Secret) secretDigest {
	if secret == nil {
		return secretDigest{}
	}
	onlyData := corev1.Secret{Data: secret.Data}
	encoded, _ := onlyData.Marshal() // This sorts the keys, and cannot fail.
	return sha256.Sum256(encoded)
}
