package explain

import (
	"context"
	"fmt"

	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// answerRebind: the claim gets the volume of an earlier claim of its name, and the driver is not called.
const answerRebind Answer = "rebind"

// explainRebind says which volume of an earlier claim of its name the claim gets, or why it gets none. If it returns
// false, the claim is treated like that of any other class. class may be nil.
func (x *Explainer) explainRebind(ctx context.Context, e *ClaimExplanation, class *storagev1.StorageClass) (explained bool, _ error) {
	// A claim whose own volume is saved only waits to be bound.
	if !rebind.Applies(x.Reader.Settings, class) || !rebind.IsWaiting(e.Claim) || x.Reader.ProvisionedPV(e.Claim) != nil {
		return false, nil
	}
	if x.runsOriginal() {
		e.tellf("Its class is set to rebind, but that has no effect while external-provisioner serves the driver.")
		return false, nil
	}
	names, err := x.Reader.NamesakeNames(ctx, e.Claim)
	var f rebind.Facts
	if err == nil {
		f, err = x.Reader.RebindFacts(ctx, e.Claim, class, names)
	}
	if err != nil {
		return false, fmt.Errorf("look for the volume of an earlier PVC of this name: %w", err)
	}
	e.rebind, e.namespaceErr = x.Reader.DecideRebind(ctx, &f)
	if e.namespaceErr != nil && !apierrors.IsForbidden(e.namespaceErr) {
		return false, e.namespaceErr
	}
	d := e.rebind
	for _, passedOver := range d.PassedOver {
		e.tellf("%s.", passedOver)
	}
	if d.Action == rebind.Provision {
		if len(d.PassedOver) == 0 && rebind.IsPending(e.Claim) {
			e.notef("No volume of StorageClass %s is left from an earlier PVC of this name.", class.Name)
		}
		return false, nil
	}

	const check = "EarlierVolumeFits"
	e.addStage(stageEligibility, provisioning.Check{Type: check, Statement: "exactly one volume of an earlier PVC of this name is left for it, and fits"})
	switch {
	case d.NeedsNamespace:
		e.passAll()
		e.doubt(check, e.namespaceErr.Error())
		e.Answer = answerUnknown
	case d.Action == rebind.AwaitUser:
		e.passUntil(check, d.Cause.Error())
		e.Answer = AnswerRefuse
	case d.Action == rebind.AwaitHandover: // Kubernetes may still choose another volume.
		e.passAll()
		e.Answer = AnswerNothing
	default:
		e.passAll()
		e.Answer = answerRebind
		e.tellf("It gets PersistentVolume %s, with the data of the earlier PVC of this name.", d.PV.Name)
	}
	return true, nil
}
