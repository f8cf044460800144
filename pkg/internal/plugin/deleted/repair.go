package deleted

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

const (
	// annPreResize on a PersistentVolume is the capacity that the binder gives to its PVC.
	annPreResize = "volume.alpha.kubernetes.io/pre-resize-capacity"
	// annResync is changed on a Lost PVC, because the binder would not look at that for up to 15 seconds.
	// With our prefix, the sidecar and explain would take it for a misspelled setting.
	annResync      = "resync-requested"
	resyncInterval = 200 * time.Millisecond
	// annRetry is changed on a VolumeAttachment. Nothing reads it, but any change ends the attacher's backoff.
	annRetry = "retry-requested"
)

var errNotBound = errors.New("kube-controller-manager has not been seen to bind it to its PVC")

// repairs reports whether the request recreates the PersistentVolume of v, which may be nil, under
// its living PVC, or finishes that. A PVC's name never does, because it asks for an earlier volume.
func (r request) repairs(v *volume) bool {
	if v == nil || v.boundTo == nil || r.PV != v.pv.Name || r.restart || r.asClaim != "" {
		return false
	}
	// The annotation stays for good, so it must not hide the doubts of a later rescue.
	mayBeInDoubt := v.receipt().To != "" && !guard.Retains(v.pv)
	wasRecreated := v.pv.Annotations[wellknown.AnnFirstCreated] != "" && !mayBeInDoubt
	wasDeleted := v.pv.DeletionTimestamp != nil || wasRecreated
	return wasDeleted && v.repairHazard() == "" && v.loss == ""
}

// recreates reports whether v has a Terminating PersistentVolume that the request should replace.
func (r request) recreates(v *volume) bool {
	awaitsRepair := r.repairs(v) && v.pv.DeletionTimestamp != nil
	return awaitsRepair || v.isVanishing()
}

func (v *volume) repairHazard() string { return retention.RepairHazard(v.pv, v.driver.pods) }

// withPendingExpansion adds annPreResize if the claim, which may be nil, is smaller than its volume.
// Binding it again would otherwise raise its capacity, and the file system would never be expanded.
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

// hasOurPreResize tells the annotation of withPendingExpansion from the resizer's, even in a later
// run. Ours has no field manager, or the one that has recreated the PersistentVolume.
func hasOurPreResize(pv *corev1.PersistentVolume) bool {
	return pv.Annotations[annPreResize] != "" && !slices.ContainsFunc(pv.ManagedFields, func(manager metav1.ManagedFieldsEntry) bool {
		fields := manager.FieldsV1.GetRawString()
		return strings.Contains(fields, annPreResize) && !strings.Contains(fields, wellknown.AnnFirstCreated)
	})
}

// finishRepairs waits until the PVC of each repair is Bound, and corrects the results of the others.
func (u *undeleter) finishRepairs(ctx context.Context, results []*result) {
	for _, done := range filter(results, func(done *result) bool { return done.plan.request.repairs(done.plan.volume) }) {
		r := done.plan.request
		if err := u.awaitBinding(ctx, done.plan); err != nil {
			done.plan = plan{}
			done.Outcome = outcomeFailed
			done.conclude(fmt.Errorf("the PersistentVolume was recreated, but %w. Keep the PVC and its pods, and run the command again", err))
		} else if !r.repairs(u.named(r.PV)) { // The PVC was deleted meanwhile, so its volume needs an ordinary rescue.
			*done = *u.undelete(ctx, []request{r}, true)[0]
		} else {
			done.notes = append(done.notes, u.retryAttachments(ctx, done.plan.volume)...)
		}
	}
}

// retryAttachments ends the backoff of the attacher, which has refused the Terminating
// PersistentVolume. It returns a note for each VolumeAttachment that it could not change.
func (u *undeleter) retryAttachments(ctx context.Context, v *volume) (notes []string) {
	for _, a := range v.attachments {
		if a.Status.AttachError == nil || a.DeletionTimestamp != nil {
			continue
		}
		patch := annotate(annRetry, uniqueValue())
		_, err := u.client.StorageV1().VolumeAttachments().Patch(ctx, a.Name, types.MergePatchType, patch, metav1.PatchOptions{})
		if err != nil && !apierrors.IsNotFound(err) {
			notes = append(notes, fmt.Sprintf("The pod on node %s can stay down for several minutes, until the external-attacher tries again, "+
				"because VolumeAttachment %s could not be annotated: %v.", a.Spec.NodeName, a.Name, err))
		}
	}
	return notes
}

// uniqueValue returns a JSON string that changes an annotation each time.
func uniqueValue() string { return fmt.Sprintf(`"%d"`, time.Now().UnixNano()) }

// awaitBinding returns nil once the PVC is Bound, or once a new snapshot shows that it is deleted.
func (u *undeleter) awaitBinding(ctx context.Context, p plan) error {
	// The PVC can look Bound while the binder is about to make it Lost. A change makes that write fail.
	mayBecomeLost := u.recreated.Has(p.pv.Name)
	var readErr error
	err := wait.PollUntilContextTimeout(ctx, resyncInterval, binderPatience, true, func(context.Context) (bool, error) {
		var v *volume
		v, readErr = u.rereadVolume(ctx, p.volume)
		switch {
		case readErr != nil:
		case !p.request.repairs(v):
			readErr = u.readAgain(ctx)
			return !p.request.repairs(u.named(p.pv.Name)), nil
		case v.pv.DeletionTimestamp != nil:
			return false, errors.New("it was deleted again. Stop whatever deletes it, such as a GitOps tool")
		case v.pv.Status.Phase != corev1.VolumeBound:
		case mayBecomeLost, v.boundTo.Status.Phase != corev1.ClaimBound:
			mayBecomeLost = false
			_ = u.setResync(ctx, v.boundTo, uniqueValue()) // A failure only makes the wait longer.
		default:
			u.removeAnnotations(ctx, v)
			return true, nil
		}
		return false, nil //nolint:nilerr // A failed read is retried.
	})
	if wait.Interrupted(err) {
		return cmp.Or(readErr, errNotBound)
	}
	return err
}

// rereadVolume returns the current state of v, or nil if it is gone or belongs to another name. It
// reads only two objects, because somebody may have deleted all PersistentVolumes of the cluster.
func (u *undeleter) rereadVolume(ctx context.Context, v *volume) (*volume, error) {
	pv, err := readPV(ctx, u.client, v.pv.Name)
	if pv == nil || guard.ClaimOf(pv) != v.claim {
		return nil, err
	}
	list := u.client.CoreV1().PersistentVolumeClaims(v.claim.Namespace).List
	claims, err := locate.All[corev1.PersistentVolumeClaim](ctx, locate.Named("persistentvolumeclaims", v.claim.Name), list)
	return u.newVolume(pv, cmp.Or(claims...), v.driver), err
}

// removeAnnotations removes what this run or an interrupted one has added for the binder.
func (u *undeleter) removeAnnotations(ctx context.Context, v *volume) {
	var claimErr, pvErr error
	if v.boundTo.Annotations[annResync] != "" {
		claimErr = u.setResync(ctx, v.boundTo, "null")
	}
	if hasOurPreResize(v.pv) {
		_, pvErr = u.client.CoreV1().PersistentVolumes().Patch(ctx, v.pv.Name, types.MergePatchType, annotate(annPreResize, "null"), metav1.PatchOptions{})
	}
	if err := cmp.Or(pvErr, claimErr); err != nil {
		u.progress(fmt.Sprintf("pv/%s: a temporary annotation stays until you run the command again: %v", v.pv.Name, err))
	}
}

func (u *undeleter) setResync(ctx context.Context, claim *corev1.PersistentVolumeClaim, jsonValue string) error {
	claims := u.client.CoreV1().PersistentVolumeClaims(claim.Namespace)
	_, err := claims.Patch(ctx, claim.Name, types.MergePatchType, annotate(annResync, jsonValue), metav1.PatchOptions{})
	return err
}

func annotate(key, jsonValue string) []byte {
	return fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%s}}}`, key, jsonValue)
}
