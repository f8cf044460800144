package deleter

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// deleteCall holds a CSI DeleteVolume request, its Secret and, later, its result.
type deleteCall struct {
	provisioning.Deletion
	// loadedSecret is nil if the call has no Secret.
	loadedSecret *corev1.Secret

	// sent reports that the call has reached the driver, or may have.
	sent bool
	err  error
}

// prepareCall plans the deletion. It reads the Secret only if the action is Delete.
func (c *Controller) prepareCall(
	ctx context.Context, pv *corev1.PersistentVolume, action deleteguard.Action,
) (*deleteCall, error) {
	deletion, _, err := provisioning.PlanDeletion(c.reader.RequestFacts(pv), c.settings, c.reader.Translator)
	if err != nil {
		// If the request can't be built, no earlier process can have sent it either. Idle records
		// that, so that no new PVC waits for this deletion.
		c.deletions.Idle(pv.UID)
		return nil, err
	}

	call := &deleteCall{Deletion: deletion}
	if action != deleteguard.Delete {
		return call, nil
	}
	return call, c.readSecret(ctx, call, c.states.get(pv.UID).hasFailed)
}

// readSecret loads the Secret into the call. A missing or forbidden Secret is no error, because many
// drivers can delete without it. call.Note then says why the call has no Secret.
//
// After a failure, the API server is preferred to the cache, because drivers refuse an outdated
// password with any code.
func (c *Controller) readSecret(ctx context.Context, call *deleteCall, afterFailure bool) error {
	logger := klog.FromContext(ctx)
	if call.Note != "" {
		logger.Info("Deleting without a secret", "reason", call.Note)
	}
	if call.Warning != nil {
		c.events.Record(call.PV, provisioning.EventNoSecret(call.Warning))
	}

	ref := call.Secret
	if ref == nil {
		return nil
	}
	get := c.reader.Secrets.Get
	if afterFailure {
		get = c.reader.Secrets.GetLatest
	}
	secret, _, err := get(ctx, c.client, ref)
	switch {
	case apierrors.IsNotFound(err), apierrors.IsForbidden(err):
		logger.Info("Cannot read the secret, deleting without it", "secret", klog.KRef(ref.Namespace, ref.Name), "err", err)
		call.Note = fmt.Sprintf(hint.WithoutSecret+"%s/%s; restore it, or access to it: %v",
			ref.Namespace, ref.Name, err)
	case err != nil:
		return fmt.Errorf("read secret %s in namespace %s for deleting PersistentVolume %s: %w",
			ref.Name, ref.Namespace, call.PV.Name, err)
	default:
		call.loadedSecret = secret
	}
	return nil
}

// observeResult passes the driver's response to the queue and the cache of Secrets, warns of a missing
// Secret, and returns call.err.
func (c *Controller) observeResult(ctx context.Context, call *deleteCall) error {
	if call.sent {
		loop.ObserveCall(ctx, call.err)
		c.reader.Secrets.ObserveCall(call.loadedSecret, call.err)
	}
	switch {
	case call.err == nil:
		c.reportMissingSecret(ctx, call)
	case call.sent && call.Note != "": // The call had no Secret, which is the likely cause.
		return fmt.Errorf("%w (%s)", call.err, call.Note)
	}
	return call.err
}

// reportMissingSecret warns the administrator if a call has succeeded without its Secret. The SMB
// driver, for example, then responds with OK and deletes nothing.
func (c *Controller) reportMissingSecret(ctx context.Context, call *deleteCall) {
	var detail string
	switch {
	case call.Secret != nil && call.Note != "":
		detail = fmt.Sprintf(", which cannot be read: %s/%s", call.Secret.Namespace, call.Secret.Name)
	case call.Warning != nil: // No detail is needed, because an event has said why the Secret isn't used.
	default: // The call had its secret, or the volume isn't known to have one.
		return
	}

	event := provisioning.Event{
		Type:      corev1.EventTypeWarning,
		Reason:    wellknown.EventVolumeFailedDelete,
		Secondary: true,
		Message: fmt.Sprintf(
			"DeleteVolume has succeeded without its secret%s. Some drivers then delete nothing, "+
				"so look for volume %q in the storage system. Delete it there only if no PersistentVolume uses its data and nobody needs it",
			detail, call.Handle()),
	}
	event.Message += deleteguard.ReuseWarning(c.reader.VolumeOf(call.PV))
	c.provisioner.ReportPV(ctx, call.PV, provisioning.ReportNoSecret, event)
}
