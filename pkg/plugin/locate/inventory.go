package locate

import (
	"cmp"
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

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// Inventory is what a cluster shows of its CSI drivers and their sidecars. Each list has a field for
// its error. If that error is set, the list may be incomplete.
type Inventory struct {
	// Sidecars are sorted by namespace and name. They are found among both pods and workloads.
	Sidecars     []*Deployed
	PodsErr      error
	WorkloadsErr error
	// Impostors only look like sidecars, and are not among the Sidecars.
	Impostors []*Deployed

	// Leases are all Leases except for the heartbeats of nodes, and those for which Ignores is true.
	Leases    []*coordinationv1.Lease
	LeasesErr error
	// LeasesAsOf is when the Leases were requested, by the API server's clock. They are judged as of
	// that moment, because the other lists can take longer than a Lease lasts.
	LeasesAsOf time.Time

	Classes    Classes
	ClassesErr error

	// Registered are the drivers that CSIDriver and CSINode objects name.
	Registered sets.Set[string]
	// OnNodes is what the CSINode objects say about each driver.
	OnNodes       map[string]Registration
	RegisteredErr error

	// nonCSIProvisioners have PersistentVolumes that are not CSI volumes. NoteVolume adds them.
	nonCSIProvisioners sets.Set[string]
	// screening is zero unless a sidecar is denied the creation of PersistentVolumes.
	screening screening
}

// Err joins the errors of all lists. It returns nil if the inventory is complete.
func (inv *Inventory) Err() error {
	return errors.Join(inv.PodsErr, inv.WorkloadsErr, inv.LeasesErr, inv.ClassesErr, inv.RegisteredErr)
}

// Clock is the API server's clock, by which Leases expire.
type Clock interface {
	// At converts a result of time.Now to the API server's time.
	At(local time.Time) time.Time
}

// Survey reads an Inventory, with one list for each kind of object and a few requests for each
// sidecar.
type Survey struct {
	Client kubernetes.Interface
	Clock  Clock
	// Caller are the options of the calling command. Flags that the user gave override those of the
	// sidecars.
	Caller *options.Options
	// Fallback is the namespace to read if the user is not allowed to list all namespaces.
	Fallback string
	// OnPod, if set, is called with each pod of the cluster, so that the caller need not list the
	// pods again.
	OnPod func(*corev1.Pod)
	// SidecarPods, if not nil, replaces the list of all pods, which the caller has read already.
	SidecarPods SidecarPods
	// OnWorkload, if set, is called likewise with each Deployment, StatefulSet and DaemonSet, one at a time.
	OnWorkload func(metav1.Object)
	// SkipRights skips the slow requests: the log of each sidecar, and the review of all its
	// permissions but the one to create PersistentVolumes.
	SkipRights bool
}

// Read returns the inventory. The sidecars have no drivers until the caller has called Assign.
//
// The functions in alongside are the caller's own downloads. Read runs them together with its lists,
// and inspects the sidecars only afterward, because on a slow link a download would use up the
// timeouts of the access reviews and the logs.
func (s Survey) Read(ctx context.Context, alongside ...func()) *Inventory {
	inv := &Inventory{}
	var pods []*corev1.Pod
	var sidecars []*Deployed

	requested := time.Now()
	Together(
		func() { inv.Leases, inv.LeasesErr = s.listLeases(ctx) },
		func() { pods, inv.PodsErr = s.listSidecarPods(ctx) },
		func() { sidecars, inv.WorkloadsErr = s.listWorkloadSidecars(ctx) },
		func() { inv.Classes, inv.ClassesErr = ReadClasses(ctx, s.Client) },
		func() { s.readRegisteredDrivers(ctx, inv) },
		func() { Together(alongside...) },
	)

	inv.LeasesAsOf = s.Clock.At(requested)
	inv.Sidecars = attachPods(sidecars, pods)
	slices.SortStableFunc(inv.Sidecars, func(a, b *Deployed) int {
		return strings.Compare(a.Pod.Namespace+" "+a.Name, b.Pod.Namespace+" "+b.Name)
	})
	for _, sidecar := range inv.Sidecars {
		sidecar.PodsErr = inv.PodsErr
	}

	s.inspectAll(ctx, inv)
	return inv
}

// Records returns the records of operations that are among the Leases.
func (inv *Inventory) Records() []operations.Record {
	return dated(recordReader.RecordsOf(inv.Leases), inv.LeasesAsOf)
}

// SidecarPods are the pods that have a sidecar.
type SidecarPods []*corev1.Pod

// Add adds the pod if it has a sidecar.
func (p *SidecarPods) Add(pod *corev1.Pod) {
	if len(workload.Sidecars(&pod.Spec)) > 0 {
		// Without the copy, the pod would keep its whole page of the list in memory.
		*p = append(*p, pod.DeepCopy())
	}
}

func (s Survey) listSidecarPods(ctx context.Context) (SidecarPods, error) {
	if s.SidecarPods != nil {
		return s.SidecarPods, nil
	}
	var pods SidecarPods
	err := EachIn(ctx, s.queryFor("pods"), s.Client.CoreV1().Pods, func(pod *corev1.Pod) {
		if s.OnPod != nil {
			s.OnPod(pod)
		}
		pods.Add(pod)
	})
	return pods, err
}

// listWorkloadSidecars returns the sidecars of all Deployments, StatefulSets and DaemonSets.
func (s Survey) listWorkloadSidecars(ctx context.Context) ([]*Deployed, error) {
	var sidecars []*Deployed
	var mu sync.Mutex
	add := func(object metav1.Object) {
		mu.Lock()
		defer mu.Unlock()
		if s.OnWorkload != nil {
			s.OnWorkload(object)
		}
		sidecars = append(sidecars, sidecarsIn(workload.Of(object))...)
	}

	apps := s.Client.AppsV1()
	var errs [3]error
	Together(
		func() {
			errs[0] = EachIn(ctx, s.queryFor("deployments"), apps.Deployments, func(o *appsv1.Deployment) { add(o) })
		},
		func() {
			errs[1] = EachIn(ctx, s.queryFor("statefulsets"), apps.StatefulSets, func(o *appsv1.StatefulSet) { add(o) })
		},
		func() {
			errs[2] = EachIn(ctx, s.queryFor("daemonsets"), apps.DaemonSets, func(o *appsv1.DaemonSet) { add(o) })
		},
	)

	// The answer must not depend on which list has arrived first.
	slices.SortStableFunc(sidecars, func(a, b *Deployed) int { return cmp.Compare(a.Kind, b.Kind) })
	return sidecars, errors.Join(errs[:]...)
}

// readRegisteredDrivers fills in the drivers that CSIDriver and CSINode objects name.
func (s Survey) readRegisteredDrivers(ctx context.Context, inv *Inventory) {
	names := sets.New[string]()
	addDriver := func(driver *storagev1.CSIDriver) { names.Insert(driver.Name) }

	var driversErr, nodesErr error
	Together(
		func() {
			driversErr = Each(ctx, Query{Resource: "csidrivers"}, s.Client.StorageV1().CSIDrivers().List, addDriver)
		},
		func() { inv.OnNodes, nodesErr = ReadRegistrations(ctx, s.Client) },
	)
	inv.Registered = names.Union(sets.KeySet(inv.OnNodes))
	inv.RegisteredErr = errors.Join(driversErr, nodesErr)
}

// listLeases returns all Leases except for the heartbeats of nodes.
func (s Survey) listLeases(ctx context.Context) ([]*coordinationv1.Lease, error) {
	query := s.queryFor("leases")
	query.Fields = "metadata.namespace!=" + corev1.NamespaceNodeLease

	var leases []*coordinationv1.Lease
	err := EachIn(ctx, query, s.Client.CoordinationV1().Leases, func(lease *coordinationv1.Lease) {
		leases = append(leases, lease)
	})
	return leases, err
}

// queryFor selects all objects of a namespaced resource.
func (s Survey) queryFor(resource string) Query {
	return Query{Resource: resource, Fallback: s.Fallback}
}

// attachPods adds each pod to the sidecars of its workload, and returns all sidecars. If a pod's
// workload is not among them, it is derived from the pod and added. Each pod must have a sidecar.
func attachPods(sidecars []*Deployed, pods []*corev1.Pod) []*Deployed {
	for _, pod := range pods {
		first := slices.IndexFunc(sidecars, func(sidecar *Deployed) bool { return sidecar.Has(pod) })
		if first < 0 {
			first = len(sidecars)
			sidecars = append(sidecars, sidecarsIn(workload.OfPod(pod))...)
		}

		// A workload may have several sidecars, and each of them gets the pod.
		for _, sidecar := range sidecars[first:] {
			if sidecar.Workload == sidecars[first].Workload {
				sidecar.Pods = append(sidecar.Pods, pod)
			}
		}
	}
	return sidecars
}
