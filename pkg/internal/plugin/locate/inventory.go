package locate

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/serverclock"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// Inventory is what a cluster shows of its drivers and their sidecars. With an error, the field before it may lack
// objects.
type Inventory struct {
	// Sidecars are sorted by namespace and name.
	Sidecars              []*Deployed
	PodsErr, WorkloadsErr error
	// Leases are all but those of nodes.
	Leases     []*coordinationv1.Lease
	LeasesErr  error
	Classes    Classes
	ClassesErr error
	// Registered are the drivers of CSIDriver and CSINode objects.
	Registered    sets.Set[string]
	RegisteredErr error

	// readAt is when the lists were read.
	readAt time.Time
	// notCSI has the provisioners whose PersistentVolumes are of another kind; see NoteVolume.
	notCSI sets.Set[string]
}

// Err joins the errors of all lists.
func (inv *Inventory) Err() error {
	return errors.Join(inv.PodsErr, inv.WorkloadsErr, inv.LeasesErr, inv.ClassesErr, inv.RegisteredErr)
}

// Survey reads an Inventory, with one list for each kind of object and a few requests for each sidecar.
type Survey struct {
	Client kubernetes.Interface
	// Caller has the flags that win over those of the sidecars.
	Caller *options.Options
	// Fallback is the namespace that is read where all may not be.
	Fallback string
	// OnPod gets each pod of the cluster, so that they are listed only once; nil for none.
	OnPod func(*corev1.Pod)
	// OnWorkload does the same for each Deployment, StatefulSet and DaemonSet.
	OnWorkload func(metav1.Object)
	// SkipRights skips the slow requests: the review of each sidecar's permissions, and its log.
	SkipRights bool
}

// Read returns the inventory. Call Assign next.
func (s Survey) Read(ctx context.Context) *Inventory {
	inv := &Inventory{}
	var pods []*corev1.Pod
	var workloads []*Deployed
	var reading sync.WaitGroup
	reading.Go(func() { pods, inv.PodsErr = s.pods(ctx) })
	reading.Go(func() { workloads, inv.WorkloadsErr = s.workloads(ctx) })
	reading.Go(func() { inv.Classes, inv.ClassesErr = ReadClasses(ctx, s.Client) })
	reading.Go(func() { inv.Registered, inv.RegisteredErr = s.registered(ctx) })
	reading.Go(func() {
		q := Query{Resource: "leases", Fields: "metadata.namespace!=" + corev1.NamespaceNodeLease, Fallback: s.Fallback}
		inv.LeasesErr = EachIn(ctx, q, s.Client.CoordinationV1().Leases, func(lease *coordinationv1.Lease) {
			inv.Leases = append(inv.Leases, lease)
		})
	})
	reading.Wait()
	inv.readAt = serverclock.Of(s.Client).Now()
	inv.Sidecars = withPods(workloads, pods)
	for _, d := range inv.Sidecars {
		d.PodsErr = inv.PodsErr
		reading.Go(func() { s.inspect(ctx, d) })
	}
	reading.Wait()
	return inv
}

// pods returns those with a sidecar.
func (s Survey) pods(ctx context.Context) (pods []*corev1.Pod, _ error) {
	err := EachIn(ctx, Query{Resource: "pods", Fallback: s.Fallback}, s.Client.CoreV1().Pods, func(pod *corev1.Pod) {
		if s.OnPod != nil {
			s.OnPod(pod)
		}
		if len(workload.Sidecars(&pod.Spec)) > 0 {
			pods = append(pods, pod.DeepCopy()) // or its whole page stays in memory
		}
	})
	return pods, err
}

// workloads returns those with a sidecar.
func (s Survey) workloads(ctx context.Context) (all []*Deployed, _ error) {
	add := func(object metav1.Object) {
		if s.OnWorkload != nil {
			s.OnWorkload(object)
		}
		all = append(all, sidecarsIn(workload.Of(object))...)
	}
	apps := s.Client.AppsV1()
	err := errors.Join(
		EachIn(ctx, Query{Resource: "deployments", Fallback: s.Fallback}, apps.Deployments, func(o *appsv1.Deployment) { add(o) }),
		EachIn(ctx, Query{Resource: "statefulsets", Fallback: s.Fallback}, apps.StatefulSets, func(o *appsv1.StatefulSet) { add(o) }),
		EachIn(ctx, Query{Resource: "daemonsets", Fallback: s.Fallback}, apps.DaemonSets, func(o *appsv1.DaemonSet) { add(o) }),
	)
	return all, err
}

func (s Survey) registered(ctx context.Context) (sets.Set[string], error) {
	names, storage := sets.New[string](), s.Client.StorageV1()
	return names, errors.Join(
		Each(ctx, Query{Resource: "csidrivers"}, storage.CSIDrivers().List, func(d *storagev1.CSIDriver) { names.Insert(d.Name) }),
		Each(ctx, Query{Resource: "csinodes"}, storage.CSINodes().List, func(node *storagev1.CSINode) {
			for _, d := range node.Spec.Drivers {
				names.Insert(d.Name)
			}
		}),
	)
}

// withPods gives each workload its pods. The other pods get the workload that they tell of.
func withPods(all []*Deployed, pods []*corev1.Pod) []*Deployed {
	for _, pod := range pods {
		i := slices.IndexFunc(all, func(d *Deployed) bool { return d.Has(pod) })
		if i < 0 {
			i, all = len(all), append(all, sidecarsIn(workload.OfPod(pod))...)
		}
		for _, d := range all[i:] {
			if d.Workload == all[i].Workload {
				d.Pods = append(d.Pods, pod)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b *Deployed) int {
		return strings.Compare(a.Pod.Namespace+" "+a.Name, b.Pod.Namespace+" "+b.Name)
	})
	return all
}
