package explain

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// maxEarlier limits the earlier volumes that are named. Hourly backups leave dozens.
const maxEarlier = 5

// withEarlier adds to the error about a claim that does not exist which volumes it has left.
func (q *inquiry) withEarlier(ctx context.Context, notFound error) error {
	if err := q.list(ctx); err != nil {
		return fmt.Errorf("%w\nIt is unknown whether it left a volume behind: %s", notFound, waits.Unreadable("list persistentvolumes and storageclasses", err))
	}
	sentences := q.describeEarlier(ctx, types.NamespacedName{Namespace: q.namespace, Name: q.claim}, nil)
	if len(sentences) == 0 {
		return notFound
	}
	return fmt.Errorf("%w\n%s", notFound, strings.Join(sentences, "\n"))
}

// describeEarlier returns a text for each volume of an earlier claim of the name, of whichever class and driver. claim is
// the one that has the name now; nil for none.
func (q *inquiry) describeEarlier(ctx context.Context, name types.NamespacedName, claim *corev1.PersistentVolumeClaim) (texts []string) {
	earlier := q.earlierVolumes(name, claim)
	for _, pv := range earlier[:min(len(earlier), maxEarlier)] {
		s, _ := q.sidecarOf(ctx, locate.VolumeDriver(pv))
		state, recoverable := s.stateOfEarlier(pv, q.classOf(pv), claim, time.Now())
		text := fmt.Sprintf("An earlier PVC of this name left behind PersistentVolume %s (%s, created %s): %s.",
			pv.Name, pv.Spec.Capacity.Storage(), waits.Time(pv.CreationTimestamp.Time), state)
		isUnreserved := claim == nil && pv.Spec.ClaimRef.UID != ""
		isReplaced := claim != nil && claim.Spec.VolumeName != ""
		if recoverable && (isUnreserved || isReplaced) {
			text += " To get its data back, run " + hint.Command(undo.Undelete(hint.PluginName, pv.Name))
		}
		texts = append(texts, text)
	}
	if more := len(earlier) - maxEarlier; more > 0 {
		texts = append(texts, fmt.Sprintf("To list %d more, run %s", more, hint.Plugin("deleted -o wide -n "+name.Namespace)))
	}
	return texts
}

// earlierVolumes returns them with the last release first.
func (l listed) earlierVolumes(name types.NamespacedName, claim *corev1.PersistentVolumeClaim) (earlier []*corev1.PersistentVolume) {
	for _, pv := range l.pvs {
		if guard.ClaimOf(pv) == name && locate.VolumeDriver(pv) != locate.NoDriver && !isOwn(pv, claim) {
			earlier = append(earlier, pv)
		}
	}
	changed := func(pv *corev1.PersistentVolume) time.Time {
		return ptr.Deref(pv.Status.LastPhaseTransitionTime, pv.CreationTimestamp).Time
	}
	slices.SortFunc(earlier, func(a, b *corev1.PersistentVolume) int {
		return cmp.Or(changed(b).Compare(changed(a)), cmp.Compare(a.Name, b.Name))
	})
	return earlier
}

// isOwn reports whether the claim, which may be nil, has pv, is about to get it, or was the first that it was meant for.
func isOwn(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) bool {
	switch {
	case claim == nil:
		return false
	case claim.Spec.VolumeName == pv.Name:
		return true
	}
	chosenByKubernetes := metav1.HasAnnotation(pv.ObjectMeta, storagehelpers.AnnBoundByController)
	return pv.Spec.ClaimRef.UID == claim.UID && (claim.Spec.VolumeName == "" || chosenByKubernetes || volume.NamedAfter(pv.Name, claim.UID))
}

// stateOfEarlier says for how long an earlier volume stays. class and claim may be nil.
func (s *Surroundings) stateOfEarlier(
	pv *corev1.PersistentVolume, class *storagev1.StorageClass, claim *corev1.PersistentVolumeClaim, now time.Time,
) (state string, recoverable bool) {
	delay := provisioning.Settings{DeleteDelay: ptr.Deref(s.delayFlag, 0)}.DeletionDelay(pv, class, now)
	see := ". For details, run " + hint.Plugin("explain pv/"+pv.Name)
	switch {
	case pv.DeletionTimestamp != nil, rebind.DeletionBegun(pv):
		return "its deletion has begun, so the data may be gone", false
	case pv.Spec.ClaimRef.UID == "":
		return "it is reserved for a PVC of this name", true
	case guard.Retains(pv):
		return "it is retained", true
	case !volume.ShouldDelete(pv):
		return "Kubernetes has not released it yet", true
	case s.original:
		return "external-provisioner serves the driver, and may delete it at any moment", true
	case delay.FromSeen:
		return "it has a delete delay, and only its event shows when that ends", true
	case delay.Holds(now) && s.ours:
		return delay.String(), true
	case delay.Holds(now):
		return delay.String() + ". But " + retention.NoPromise, true
	case claim != nil && claim.Spec.VolumeName == "":
		return "no delete delay is known to protect it, so deleting this PVC may erase it" + see, true
	}
	return "no delete delay is known to protect it, so it may be deleted at any moment" + see, true
}
