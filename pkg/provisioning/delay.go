package provisioning

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// DeletionDelay is the period for which the volume of a released PersistentVolume is kept, so that
// the deletion of its claim can be undone. The zero value means that there is no delay.
type DeletionDelay struct {
	Duration time.Duration
	// Source names the flag or the annotation that sets the delay.
	Source string
	// Value is the text of that flag or annotation.
	Value string
	// Until is when the delay ends.
	Until time.Time
	// FromSeen reports that the PersistentVolume does not say when it was released. The delay then
	// counts from when this process first saw the release, so it begins again after a restart.
	FromSeen bool
	// Err is set if the annotation is not a usable duration. The volume is kept until that is fixed.
	Err error
}

// DeletionDelay returns the delay of pv. There is none if pv itself is being deleted, if its volume
// is not to be deleted, or if it belongs to a temporary claim (see wellknown.AnnTemporary). class
// is nil if it is gone, and seen is when the caller first saw that pv was released.
func (s Settings) DeletionDelay(
	pv *corev1.PersistentVolume, class *storagev1.StorageClass, seen time.Time,
) DeletionDelay {
	if pv.DeletionTimestamp != nil || !volume.ShouldDelete(pv) || delay.IsTemporary(pv) {
		return DeletionDelay{}
	}

	result := s.configuredDelay(pv, class)
	switch releasedAt := pv.Status.LastPhaseTransitionTime; {
	case result.Err != nil:
		// An invalid delay has no end.
	case result.Duration == 0:
		// There is no wait, even if the API server's clock puts the release in the future.
		return DeletionDelay{}
	case releasedAt.IsZero():
		result.Until = seen.Add(result.Duration)
		result.FromSeen = true
	default:
		result.Until = releasedAt.Add(result.Duration)
	}
	return result
}

// configuredDelay returns the delay that applies to pv, without computing its end.
func (s Settings) configuredDelay(pv *corev1.PersistentVolume, class *storagev1.StorageClass) DeletionDelay {
	// An earlier release didn't understand delays in days, and may have kept this volume without a
	// time limit. Those days may have passed long ago, and an upgrade must not delete anything.
	if delay.PredatesDays(pv, class) {
		unlimited, _ := annotatedDelay("PersistentVolume", &pv.ObjectMeta)
		unlimited.Duration = 0
		unlimited.Err = fmt.Errorf(
			"the volume is kept: %s is %.50q, which an earlier release treated as unlimited. Write that value, or the value of its class, in hours, "+
				"such as 168h; the data is then deleted immediately if the volume was released longer ago",
			unlimited.Source, unlimited.Value)
		return unlimited
	}

	// The annotation of the class takes precedence.
	if class != nil {
		if ofClass, annotated := annotatedDelay("StorageClass", &class.ObjectMeta); annotated {
			return ofClass
		}
	}

	// Otherwise, the PersistentVolume's annotation or the flag applies, whichever is longer. A class or
	// a flag that merely goes missing must not permit a deletion. A missing annotation counts as zero.
	if ofPV, _ := annotatedDelay("PersistentVolume", &pv.ObjectMeta); ofPV.Err != nil || ofPV.Duration > s.DeleteDelay {
		return ofPV
	}
	return DeletionDelay{Duration: s.DeleteDelay, Source: "--delete-delay", Value: s.DeleteDelay.String()}
}

// annotatedDelay returns the delay in owner's annotation, if it has one. kind is used in messages.
func annotatedDelay(kind string, owner *metav1.ObjectMeta) (d DeletionDelay, annotated bool) {
	if d.Value, annotated = owner.Annotations[wellknown.AnnDeleteDelay]; !annotated {
		return d, false
	}

	d.Source = "annotation " + wellknown.AnnDeleteDelay + " of " + kind + " " + owner.Name
	if duration, err := delay.Parse(d.Value); err == nil {
		d.Duration = duration
	} else {
		d.Err = fmt.Errorf(
			"the volume is kept: %s is %.50q, which is not a duration; set it to one such as 90m, 72h or 7d. That time counts from the release, "+
				"and then the data is deleted", d.Source, d.Value)
	}
	return d, true
}

// Holds reports whether the delay still prevents the deletion of the volume.
func (d DeletionDelay) Holds(now time.Time) bool { return d.Err != nil || now.Before(d.Until) }

// String says until when the volume is kept, or why there is no such time.
func (d DeletionDelay) String() string {
	if d.Err != nil {
		return d.Err.Error()
	}
	start := "its release"
	if d.FromSeen {
		start = "its release was seen"
	}
	return fmt.Sprintf("the volume is kept until %s, %s after %s (%s), and then deleted unless something else holds it",
		d.Until.UTC().Format(time.RFC3339), delay.Format(d.Duration), start, d.Source)
}

// EventDelayed returns the event for a volume that is waiting for its delay to end. protected
// reports that its PersistentVolume has the sidecar's finalizer.
func EventDelayed(pvName string, d DeletionDelay, protected bool) Event {
	undelete := hint.Command(remedy.UndeleteVolumes(pvName))
	switch {
	case d.Err != nil:
		return EventDeleteFailed(d.Err)
	case protected:
		return Event{
			Type:   corev1.EventTypeNormal,
			Reason: wellknown.EventVolumeDelete,
			Message: fmt.Sprintf(
				"Delete delay: %s. Deleting the PersistentVolume ends the wait and deletes the volume with its data. To get the data back, run: %s",
				d, undelete),
		}
	}
	return Event{
		Type:   corev1.EventTypeNormal,
		Reason: wellknown.EventVolumeDelete,
		Message: fmt.Sprintf(
			"Delete delay: %s. Deleting the PersistentVolume would keep the volume, because the finalizer cannot be added. "+
				"To get the data back, run: %s", d, undelete),
	}
}
