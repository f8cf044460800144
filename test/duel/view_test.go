package duel

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	coordinationlisters "k8s.io/client-go/listers/coordination/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// view is the cluster as all stories see it. It is cached, so that looking often costs the API server nothing. Listers
// fail only for a missing object.
type view struct {
	claims corelisters.PersistentVolumeClaimLister
	pvs    corelisters.PersistentVolumeLister
	leases coordinationlisters.LeaseLister

	// These maps also have what is gone by now.
	mu       sync.Mutex
	events   map[types.UID][]*corev1.Event   // by the object that they are about
	handles  map[string]map[types.UID]string // by driver and PersistentVolume
	recorded map[string][]string             // operations as JSON, by namespace
}

func newView(t *testing.T, client kubernetes.Interface) *view {
	t.Helper()
	factory := informers.NewSharedInformerFactory(client, 0)
	core, leases := factory.Core().V1(), factory.Coordination().V1().Leases()
	v := &view{
		claims: core.PersistentVolumeClaims().Lister(), pvs: core.PersistentVolumes().Lister(), leases: leases.Lister(),
		events: map[types.UID][]*corev1.Event{}, handles: map[string]map[types.UID]string{}, recorded: map[string][]string{},
	}
	handler := cache.ResourceEventHandlerFuncs{AddFunc: v.remember, UpdateFunc: func(_, object any) { v.remember(object) }}
	for _, informer := range []cache.SharedIndexInformer{core.Events().Informer(), core.PersistentVolumes().Informer(), leases.Informer()} {
		if _, err := informer.AddEventHandler(handler); err != nil {
			t.Fatal(err)
		}
	}
	factory.Start(t.Context().Done())
	t.Cleanup(factory.Shutdown)
	factory.WaitForCacheSync(t.Context().Done())
	return v
}

func (v *view) remember(object any) {
	v.mu.Lock()
	defer v.mu.Unlock()
	switch o := object.(type) {
	case *corev1.Event:
		v.events[o.InvolvedObject.UID] = append(v.events[o.InvolvedObject.UID], o)
	case *corev1.PersistentVolume:
		if v.handles[o.Spec.CSI.Driver] == nil {
			v.handles[o.Spec.CSI.Driver] = map[types.UID]string{}
		}
		v.handles[o.Spec.CSI.Driver][o.UID] = o.Spec.CSI.VolumeHandle
	case *coordinationv1.Lease:
		if record := o.Annotations[wellknown.AnnOperation]; !slices.Contains(v.recorded[o.Namespace], record) {
			v.recorded[o.Namespace] = append(v.recorded[o.Namespace], record)
		}
	}
}

func (v *view) eventsOf(object types.UID) []*corev1.Event {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.events[object])
}

// handlesOf returns the handles of all PersistentVolumes that the driver has ever had.
func (v *view) handlesOf(driver string) map[types.UID]string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return maps.Clone(v.handles[driver])
}

// everRecorded reports whether a Lease of the namespace has had an operation for the volume.
func (v *view) everRecorded(namespace, volumeName string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.ContainsFunc(v.recorded[namespace], func(record string) bool { return strings.Contains(record, volumeName) })
}

// current returns the claim as it is now, or nil if it is gone or not cached yet.
func (v *view) current(claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolumeClaim {
	now, err := v.claims.PersistentVolumeClaims(claim.Namespace).Get(claim.Name)
	if err != nil || now.UID != claim.UID {
		return nil
	}
	return now
}

// boundPV returns the PersistentVolume of the claim, or nil if it is not bound.
func (v *view) boundPV(claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	if claim = v.current(claim); claim == nil || claim.Status.Phase != corev1.ClaimBound {
		return nil
	}
	pv, _ := v.pvs.Get(claim.Spec.VolumeName)
	return pv
}

func (v *view) pvsOf(driver string) []*corev1.PersistentVolume {
	all, _ := v.pvs.List(labels.Everything())
	return slices.DeleteFunc(all, func(pv *corev1.PersistentVolume) bool { return pv.Spec.CSI.Driver != driver })
}

// warned reports whether the object has a Warning with the text. Those of kube-controller-manager do not count.
func (v *view) warned(object types.UID, text string) bool {
	return slices.ContainsFunc(v.eventsOf(object), func(event *corev1.Event) bool {
		fromKubernetes := event.Source.Component == "persistentvolume-controller"
		return event.Type == corev1.EventTypeWarning && !fromKubernetes && strings.Contains(event.Message, text)
	})
}

// records returns the operations in the Leases of the namespace, as JSON.
func (v *view) records(namespace string) (records []string) {
	leases, _ := v.leases.Leases(namespace).List(labels.Everything())
	for _, lease := range leases {
		if record := lease.Annotations[wellknown.AnnOperation]; record != "" {
			records = append(records, record)
		}
	}
	return records
}
