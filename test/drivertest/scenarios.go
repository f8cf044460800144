package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// scenario is the life of one claim.
type scenario struct {
	title  string
	killAt point
	// orphan deletes the claim before csi-provisioner starts again.
	orphan bool
}

// After a kill in CreateVolume, csi-provisioner delays the deletion of the volume by three deadlines. So these scenarios
// come last, and leave their claims to be deleted together.
var scenarios = []scenario{
	{title: "Create and delete a volume", killAt: never},
	{title: "Kill csi-provisioner during DeleteVolume", killAt: duringDelete},
	{title: "Kill it before it gets the answer to DeleteVolume", killAt: afterDelete},
	{title: "Kill it during CreateVolume", killAt: duringCreate},
	{title: "Kill it before it gets the answer to CreateVolume", killAt: afterCreate},
	{title: "The same, and delete the claim before it starts again", killAt: afterCreate, orphan: true},
}

func (t *tester) play(ctx context.Context, s scenario, claim string) error {
	t.nextKill.Store(&kill{at: s.killAt, process: t.sidecar})
	if err := create(ctx, t.claims().Create, t.manifest.newClaim(claim, t.node)); err != nil {
		return err
	}
	if s.orphan {
		return t.orphan(ctx, claim)
	}
	err := t.supervise(ctx, "the claim is bound", func(ctx context.Context) (bool, error) {
		live, err := t.claims().Get(ctx, claim, metav1.GetOptions{})
		return err == nil && live.Status.Phase == corev1.ClaimBound, err
	})
	if err != nil || s.killAt == duringCreate || s.killAt == afterCreate {
		return err
	}
	return t.deleteClaims(ctx)
}

// orphan deletes the claim after the kill, and leaves csi-provisioner down.
func (t *tester) orphan(ctx context.Context, claim string) error {
	err := t.waitUntil(ctx, "csi-provisioner has ended", func(context.Context) (bool, error) {
		return !t.sidecar.Running(), nil
	})
	if err != nil {
		return err
	}
	return t.waitUntil(ctx, "the claim is gone", func(ctx context.Context) (bool, error) {
		if err := t.claims().Delete(ctx, claim, metav1.DeleteOptions{}); !apierrors.IsNotFound(err) {
			return false, err
		}
		return true, nil
	})
}

func (t *tester) deleteClaims(ctx context.Context) error {
	if err := t.claims().DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}); err != nil {
		return err
	}
	return t.supervise(ctx, "no operation or PersistentVolume is left", t.nothingLeft)
}

func (t *tester) nothingLeft(ctx context.Context) (bool, error) {
	// Leases first, because an operation saves its PersistentVolume before it ends.
	leases, err := t.cluster.Client().CoordinationV1().Leases(t.namespace()).List(ctx, metav1.ListOptions{})
	if err != nil {
		return false, err
	}
	pvs, err := t.cluster.Client().CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return false, err
	}
	inUse := func(lease coordinationv1.Lease) bool { return lease.Annotations[wellknown.AnnOperation] != "" }
	ofClass := func(pv corev1.PersistentVolume) bool { return pv.Spec.StorageClassName == t.manifest.class.Name }
	return !slices.ContainsFunc(leases.Items, inUse) && !slices.ContainsFunc(pvs.Items, ofClass), nil
}

// supervise is waitUntil, and meanwhile starts csi-provisioner again after its planned kill.
func (t *tester) supervise(ctx context.Context, what string, done wait.ConditionWithContextFunc) error {
	return t.waitUntil(ctx, what, func(ctx context.Context) (bool, error) {
		if t.sidecar.Running() {
			return done(ctx)
		}
		if killed := t.nextKill.CompareAndSwap(nil, &kill{at: never}); !killed {
			return false, errors.New("csi-provisioner has ended by itself; its log says why")
		}
		t.Logf("csi-provisioner starts again")
		return false, t.startSidecar()
	})
}

// waitUntil shows warning events while it waits. It gives up early if the driver has given a fatal answer.
func (t *tester) waitUntil(ctx context.Context, what string, done wait.ConditionWithContextFunc) error {
	ctx, cancel := t.withPatience(ctx)
	defer cancel()
	err := wait.PollUntilContextCancel(ctx, 100*time.Millisecond, true, func(ctx context.Context) (bool, error) {
		if err := errors.Join(t.ledger.err(), t.showWarnings(ctx)); err != nil {
			return false, err
		}
		return done(ctx)
	})
	if err != nil {
		return fmt.Errorf("wait until %s: %w", what, cmp.Or(context.Cause(ctx), err))
	}
	t.Logf("%s", what)
	return nil
}

func (t *tester) showWarnings(ctx context.Context) error {
	warnings := metav1.ListOptions{FieldSelector: "type=" + corev1.EventTypeWarning}
	events, err := t.cluster.Client().CoreV1().Events(t.namespace()).List(ctx, warnings)
	if err != nil {
		return err
	}
	for _, event := range events.Items {
		t.logOnce(fmt.Sprintf("%s of %s: %s", event.Reason, event.InvolvedObject.Name, event.Message))
	}
	return nil
}

func (t *tester) claims() typedcorev1.PersistentVolumeClaimInterface {
	return t.cluster.Client().CoreV1().PersistentVolumeClaims(t.namespace())
}
