package deleted

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// A repair recreates a Terminating PV whose claim was not deleted. recreate.go replaces the PV, which
// makes the claim Lost for a moment. This file gets the claim Bound again, and cleans up afterwards.

const (
	// annPreResize on a PV is the capacity that the binder gives to the PV's claim.
	annPreResize = "volume.alpha.kubernetes.io/pre-resize-capacity"
	// annResync is changed on a Lost claim, because the binder would otherwise not look at the
	// claim for up to 15 seconds. It deliberately has no prefix, because the sidecar and explain
	// would take an unknown key with this project's prefix for a misspelled setting.
	annResync = "resync-requested"
	// resyncInterval is how often annResync is changed, because one change can come too early.
	resyncInterval = 200 * time.Millisecond
	// annRetry is changed on a VolumeAttachment. Nothing reads it, but any change ends the backoff
	// of the external-attacher, which can last five minutes.
	annRetry = "retry-requested"
)

var (
	errNotBound     = errors.New("kube-controller-manager has not been seen to bind it to its PVC")
	errDeletedAgain = errors.New("it was deleted again. Stop whatever deletes it, such as a GitOps tool")
)

// isRepairOf reports whether the request begins or finishes a repair of the volume, which may be nil.
// Only pv/NAME does, because the name of a claim asks for an earlier volume of that claim.
func (r request) isRepairOf(v *volume) bool {
	if v == nil || v.boundClaim == nil {
		return false
	}
	if r.PV != v.pv.Name || r.restart || r.asClaim != "" {
		return false
	}

	// AnnFirstCreated stays on the PV forever. If a later rescue has bound the volume without
	// Retain, its data may be in doubt, and reporting a finished repair would hide that.
	mayBeInDoubt := v.receipt().To != "" && !deleteguard.Retains(v.pv)
	wasRecreated := v.pv.Annotations[wellknown.AnnFirstCreated] != "" && !mayBeInDoubt
	wasDeleted := v.pv.DeletionTimestamp != nil || wasRecreated
	if !wasDeleted {
		return false
	}

	isSafeToRecreate := v.repairHazard() == ""
	isNodeLost := v.nodeLoss != ""
	return isSafeToRecreate && !isNodeLost
}

// recreates reports whether the volume has a Terminating PV that the request should replace, either
// as a repair or because its claim was deleted too.
func (r request) recreates(v *volume) bool {
	awaitsRepair := r.isRepairOf(v) && v.pv.DeletionTimestamp != nil
	return awaitsRepair || v.isTerminatingButIntact()
}

// finishRepairs waits until the claim of each repair is Bound, and corrects the result if it isn't.
func (u *undeleter) finishRepairs(ctx context.Context, results []*result) {
	isRepair := func(res *result) bool { return res.plan.request.isRepairOf(res.plan.volume) }
	for _, res := range lists.Filter(results, isRepair) {
		r := res.plan.request
		err := u.awaitBinding(ctx, res.plan)
		switch {
		case err != nil:
			res.plan = plan{}
			res.Outcome = outcomeFailed
			res.conclude(fmt.Errorf("the PersistentVolume was recreated, but %w. "+
				"Keep the PVC and its pods, and run the command again", err))
		case !r.isRepairOf(u.volumeByName(r.PV)):
			// The claim was deleted meanwhile, so its volume needs an ordinary rescue.
			rescued := u.serveAll(ctx, []request{r}, nil)
			*res = *rescued[0]
		default:
			res.notes = append(res.notes, u.retryAttachments(ctx, res.plan.volume)...)
		}
	}
}

// awaitBinding returns nil once the claim is Bound, or once a new cluster state shows that it is deleted.
func (u *undeleter) awaitBinding(ctx context.Context, p plan) error {
	w := bindingWait{undeleter: u, plan: p, mayBecomeLost: u.recreated.Has(p.pv.Name)}
	var readErr error
	isOver := func(context.Context) (bool, error) {
		done, err := w.poll(ctx)
		if errors.Is(err, errDeletedAgain) {
			return false, err
		}
		// A failed read is retried, and reported only if the time runs out.
		readErr = err
		return done, nil
	}

	const immediately = true
	err := wait.PollUntilContextTimeout(ctx, resyncInterval, binderTimeout, immediately, isOver)
	if wait.Interrupted(err) {
		return cmp.Or(readErr, errNotBound)
	}
	return err
}

// bindingWait is the state of awaitBinding.
type bindingWait struct {
	undeleter *undeleter
	plan      plan
	// mayBecomeLost reports that the claim can look Bound while the binder is about to make it
	// Lost. If the claim is changed once, the binder's write has an outdated resourceVersion, and
	// fails.
	mayBecomeLost bool
}

// poll reports whether the wait is over. Until then it prompts the binder, and once the claim is
// Bound it removes the temporary annotations. Its error is either errDeletedAgain or that of a
// read.
func (w *bindingWait) poll(ctx context.Context) (done bool, err error) {
	u := w.undeleter
	v, err := u.rereadVolume(ctx, w.plan.volume)
	if err != nil {
		return false, err
	}

	switch r := w.plan.request; {
	case !r.isRepairOf(v):
		// The claim seems to be deleted, and the caller needs a cluster state that shows that too.
		err := u.readAgain(ctx)
		return !r.isRepairOf(u.volumeByName(w.plan.pv.Name)), err
	case v.pv.DeletionTimestamp != nil:
		return false, errDeletedAgain
	case v.pv.Status.Phase != corev1.VolumeBound:
		// The binder has yet to see the new PV.
		return false, nil
	case w.mayBecomeLost, v.boundClaim.Status.Phase != corev1.ClaimBound:
		w.mayBecomeLost = false
		// A failure only makes the wait longer.
		_ = u.setResync(ctx, v.boundClaim, uniqueValue())
		return false, nil
	}
	u.removeAnnotations(ctx, v)
	return true, nil
}

// rereadVolume returns the current state of the volume, or nil if its PV is gone or has another name
// in its claimRef. It reads only two objects instead of a cluster state, because somebody may have
// deleted all PVs of the cluster.
func (u *undeleter) rereadVolume(ctx context.Context, v *volume) (*volume, error) {
	pv, err := readPV(ctx, u.client, v.pv.Name)
	if pv == nil || deleteguard.ClaimOf(pv) != v.claimKey {
		return nil, err // The error is nil unless the read has failed.
	}

	list := u.client.CoreV1().PersistentVolumeClaims(v.claimKey.Namespace).List
	byName := locate.Named("persistentvolumeclaims", v.claimKey.Name)
	claims, err := locate.All[corev1.PersistentVolumeClaim](ctx, byName, list)
	return u.newVolume(pv, firstOrNil(claims), v.driver), err
}

// withPendingExpansion returns the PV with annPreResize if the claim, which may be nil, is smaller
// than its volume. Binding the claim again would otherwise raise its capacity, and the file system
// would never be expanded.
func withPendingExpansion(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	if claim == nil || pv.Annotations[annPreResize] != "" {
		return pv
	}
	if size := claim.Status.Capacity.Storage(); !size.IsZero() && size.Cmp(*pv.Spec.Capacity.Storage()) < 0 {
		pv = pv.DeepCopy()
		metav1.SetMetaDataAnnotation(&pv.ObjectMeta, annPreResize, size.String())
	}
	return pv
}

// hasTemporaryPreResize reports whether the PV has annPreResize from withPendingExpansion, and not
// from the external-resizer. That works even in a later run: undelete's annotation has either no
// field manager, or the manager that recreated the PV and so also owns AnnFirstCreated.
func hasTemporaryPreResize(pv *corev1.PersistentVolume) bool {
	if pv.Annotations[annPreResize] == "" {
		return false
	}
	for _, manager := range pv.ManagedFields {
		fields := manager.FieldsV1.GetRawString()
		if strings.Contains(fields, annPreResize) && !strings.Contains(fields, wellknown.AnnFirstCreated) {
			return false
		}
	}
	return true
}

// removeAnnotations removes what this run or an interrupted run has added for the binder. A failure
// is only reported.
func (u *undeleter) removeAnnotations(ctx context.Context, v *volume) {
	var claimErr, pvErr error
	if v.boundClaim.Annotations[annResync] != "" {
		claimErr = u.setResync(ctx, v.boundClaim, "null")
	}
	if hasTemporaryPreResize(v.pv) {
		_, pvErr = u.patchPV(ctx, v.pv.Name, annotationPatch(annPreResize, "null"))
	}
	if err := cmp.Or(pvErr, claimErr); err != nil {
		u.progress(fmt.Sprintf("pv/%s: a temporary annotation stays until you run the command again: %v", v.pv.Name, err))
	}
}

// retryAttachments ends the backoff of the external-attacher, which has refused to attach the
// Terminating PV. It returns a note for each VolumeAttachment that it couldn't change.
func (u *undeleter) retryAttachments(ctx context.Context, v *volume) (notes []string) {
	for _, attachment := range v.attachments {
		if attachment.Status.AttachError == nil || attachment.DeletionTimestamp != nil {
			continue
		}

		client := u.client.StorageV1().VolumeAttachments()
		patch := annotationPatch(annRetry, uniqueValue())
		_, err := client.Patch(ctx, attachment.Name, types.MergePatchType, patch, metav1.PatchOptions{})
		if err != nil && !apierrors.IsNotFound(err) {
			notes = append(notes, fmt.Sprintf("The pod on node %s can stay down for several minutes, "+
				"until the external-attacher tries again, because VolumeAttachment %s could not be annotated: %v.",
				attachment.Spec.NodeName, attachment.Name, err))
		}
	}
	return notes
}

// setResync changes annResync on the claim. The JSON value null removes it.
func (u *undeleter) setResync(ctx context.Context, claim *corev1.PersistentVolumeClaim, jsonValue string) error {
	client := u.client.CoreV1().PersistentVolumeClaims(claim.Namespace)
	patch := annotationPatch(annResync, jsonValue)
	_, err := client.Patch(ctx, claim.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	return err
}

// annotationPatch returns a merge patch of one annotation. The JSON value null removes it.
func annotationPatch(key, jsonValue string) []byte {
	return fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%s}}}`, key, jsonValue)
}

// uniqueValue returns a JSON string that is different each time.
func uniqueValue() string { return fmt.Sprintf(`"%d"`, time.Now().UnixNano()) }
