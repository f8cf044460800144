package duel

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	coordinationlisters "k8s.io/client-go/listers/coordination/v1"
	corelisters "k8s.io/client-go/listers/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// view is the cluster as all stories see it. It is cached, so that looking often costs the API server nothing. Listers
// fail only for a missing object.
type view struct {
	claims corelisters.PersistentVolumeClaimLister
	pvs    corelisters.PersistentVolumeLister
	events corelisters.EventLister
	leases coordinationlisters.LeaseLister
}

func newView(factory informers.SharedInformerFactory) view {
	core := factory.Core().V1()
	return view{
		claims: core.PersistentVolumeClaims().Lister(), pvs: core.PersistentVolumes().Lister(),
		events: core.Events().Lister(), leases: factory.Coordination().V1().Leases().Lister(),
	}
}

// current returns the claim as it is now, or nil if it is gone or not cached yet.
func (v view) current(claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolumeClaim {
	now, err := v.claims.PersistentVolumeClaims(claim.Namespace).Get(claim.Name)
	if err != nil || now.UID != claim.UID {
		return nil
	}
	return now
}

// boundPV returns the PersistentVolume of the claim, or nil if it is not bound.
func (v view) boundPV(claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	if claim = v.current(claim); claim == nil || claim.Status.Phase != corev1.ClaimBound {
		return nil
	}
	pv, _ := v.pvs.Get(claim.Spec.VolumeName)
	return pv
}

func (v view) pvsOf(driver string) []*corev1.PersistentVolume {
	all, _ := v.pvs.List(labels.Everything())
	return slices.DeleteFunc(all, func(pv *corev1.PersistentVolume) bool { return pv.Spec.CSI.Driver != driver })
}

// warned reports whether the object has a Warning with the text.
func (v view) warned(object types.UID, text string) bool {
	all, _ := v.events.List(labels.Everything())
	return slices.ContainsFunc(all, func(event *corev1.Event) bool {
		return event.InvolvedObject.UID == object && event.Type == corev1.EventTypeWarning && strings.Contains(event.Message, text)
	})
}

// records returns the operations in the Leases of the namespace, as JSON.
func (v view) records(namespace string) (records []string) {
	leases, _ := v.leases.Leases(namespace).List(labels.Everything())
	for _, lease := range leases {
		if record := lease.Annotations[wellknown.AnnOperation]; record != "" {
			records = append(records, record)
		}
	}
	return records
}
