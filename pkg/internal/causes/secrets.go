package causes

import (
	"context"
	"crypto/sha256"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Any failure might be caused by the Secret, and each claim can have its own. Reads of Secrets are
// also audited, so these polls are few, and end.
var secretPace = pace{pause: 20 * time.Second, newest: 5}

func newSecretPoller(cfg Config) *poller {
	p := newPoller(cfg, secretPace)
	p.waits = func(claim types.UID) bool { return cfg.Waits(claim) && time.Since(cfg.FailingSince(claim)) < oldAfter }
	return p
}

// AwaitSecret wakes the claim of a failed attempt when its provisioner Secret is created or gets other
// data. used and readErr are the result of reading it for that attempt.
func (w *Waker) AwaitSecret(plan *provisioning.Plan, used *corev1.Secret, readErr error) {
	ref := plan.Secrets.Provisioner
	onEveryNode := w.cfg.Reader.Node != "" // Thousands of instances might poll.
	switch {
	case ref == nil, onEveryNode, apierrors.IsForbidden(readErr):
		w.secrets.forget(plan.Claim.UID)
		return
	case readErr != nil && !apierrors.IsNotFound(readErr): // That says nothing about the Secret.
		return
	}

	known := digestOf(used)
	w.secrets.await(plan.Claim.UID, key{secret: *ref, digest: known}, func(ctx context.Context) bool {
		ctx, cancel := context.WithTimeout(ctx, readTimeout)
		defer cancel()
		secret, err := cluster.GetSecret(ctx, w.cfg.Client, ref.Namespace, ref.Name)
		if err != nil {
			return apierrors.IsForbidden(err) // That ends the polls, and the claim's own read reports it.
		}
		return digestOf(secret) != known
	})
}

// secretDigest stands for the data of a Secret, and is zero for a missing one. The resource version
// wouldn't do, because a controller that keeps updating the metadata would cause needless calls.
type secretDigest [sha256.Size]byte

func digestOf(secret *corev1.Secret) secretDigest {
	if secret == nil {
		return secretDigest{}
	}
	onlyData := corev1.Secret{Data: secret.Data}
	encoded, _ := onlyData.Marshal() // This sorts the keys, and cannot fail.
	return sha256.Sum256(encoded)
}
