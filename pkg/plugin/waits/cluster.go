package waits

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
)

// Cluster gives access to the objects between a PVC and the application that needs it. Reading one
// of its Lazy fields can send an API request, so methods read a field only when they need it.
//
// In the zero value, all objects are unknown. A Cluster is not safe for concurrent use.
type Cluster struct {
	// Now is the time against which the age of a wait or an event is measured.
	Now time.Time
	// PVs has the PersistentVolumes by name. It is nil if they are unknown.
	PVs map[string]*corev1.PersistentVolume
	// Classes has the StorageClasses by name. It is nil if they are unknown.
	Classes locate.Classes

	// Claims has at least the PVCs for which Concerns is true.
	Claims Lazy[Claims]
	// Pods has all pods that use PVCs.
	Pods Lazy[Pods]
	// TroubledPods has at least the pods for which IsTroubled is true. It needs much less memory
	// than Pods.
	TroubledPods Lazy[Pods]
	// Workloads has the workloads that use PVCs and lack pods, and those that are on hold.
	Workloads Lazy[Workloads]
	// Events is keyed by the kind of the involved object. Each list has at least the events for
	// which NeedsEvent is true.
	Events map[string]Lazy[Events]

	Quotas     Lazy[map[types.NamespacedName]*corev1.ResourceQuota]
	Namespaces Lazy[map[string]*corev1.Namespace]
	Nodes      Lazy[[]*corev1.Node]
	CSINodes   Lazy[map[string]*storagev1.CSINode]
	CSIDrivers Lazy[map[string]*storagev1.CSIDriver]
	// Attachments is keyed by the name of the PersistentVolume.
	Attachments Lazy[map[string][]*storagev1.VolumeAttachment]
	// Capacities is keyed by the name of the StorageClass.
	Capacities Lazy[map[string][]*storagev1.CSIStorageCapacity]

	// SchedulingEvents has the events of pods for which MayBeAboutScheduling is true. Only
	// SchedulingNotes reads it.
	SchedulingEvents Lazy[Events]
	// StatefulSets has all StatefulSets, unlike Workloads. Only SchedulingNotes reads it.
	StatefulSets Lazy[map[types.UID]*appsv1.StatefulSet]

	// appObject is the pod or workload that the user has asked about, or nil; see AskAbout.
	appObject metav1.Object
	// appPods are the pods of that application.
	appPods []*corev1.Pod
	// troubledAppPods are those among appPods that aren't working.
	troubledAppPods []*corev1.Pod

	// nodeCheck is set by the first call of Loss that needs the nodes.
	nodeCheck undo.NodeCheck
	// capacityCache has the results of hasCapacityObject, which thousands of PVCs may need for each
	// node.
	capacityCache map[classOnNode]bool
	// unboundPVCache has the result of unboundPVs. It is nil until the first call.
	unboundPVCache []*corev1.PersistentVolume
}

// Claims are PVCs by namespace and name.
type Claims = map[types.NamespacedName]*corev1.PersistentVolumeClaim

// Events are events by the UID of the involved object.
type Events = map[types.UID][]*corev1.Event

// Lazy returns objects that are read when they are first needed. If it is nil, they are unknown.
type Lazy[T any] func() (T, error)

// Known returns the Lazy for objects that the caller has already read.
func Known[T any](objects T, err error) Lazy[T] {
	return func() (T, error) { return objects, err }
}

var errNotRead = errors.New("the objects were not read")

// get returns all objects that could be read, whatever their namespace. The error is set if the
// objects of the given namespace may be incomplete.
func (l Lazy[T]) get(namespace string) (T, error) {
	if l == nil {
		var none T
		return none, errNotRead
	}
	objects, err := l()
	return objects, locate.ErrIn(namespace, err)
}

// bestEffort returns the objects that could be read, and ignores errors. It is for callers that
// conclude nothing from the absence of an object.
func (l Lazy[T]) bestEffort() T {
	objects, _ := l.get(metav1.NamespaceAll)
	return objects
}

// findClaim returns the PVC, or nil. isMissing distinguishes a PVC that doesn't exist from one that
// could not be read.
func (c *Cluster) findClaim(namespace, name string) (_ *corev1.PersistentVolumeClaim, isMissing bool) {
	claims, err := c.Claims.get(namespace)
	claim := claims[types.NamespacedName{Namespace: namespace, Name: name}]
	return claim, claim == nil && err == nil
}

// isClaimMissing reports whether the PVC is known not to exist.
func (c *Cluster) isClaimMissing(namespace, name string) bool {
	_, isMissing := c.findClaim(namespace, name)
	return isMissing
}

// KeyOf returns the namespace and name of an object.
func KeyOf(object metav1.Object) types.NamespacedName {
	return types.NamespacedName{Namespace: object.GetNamespace(), Name: object.GetName()}
}

// compareKeys orders objects by namespace, and then by name.
func compareKeys(a, b types.NamespacedName) int {
	return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
}

// SortedClaims returns the PVCs for which keep is true, sorted by namespace and name.
func SortedClaims(claims Claims, keep func(*corev1.PersistentVolumeClaim) bool) []*corev1.PersistentVolumeClaim {
	var kept []*corev1.PersistentVolumeClaim
	for _, claim := range claims {
		if keep(claim) {
			kept = append(kept, claim)
		}
	}
	slices.SortFunc(kept, func(a, b *corev1.PersistentVolumeClaim) int { return compareKeys(KeyOf(a), KeyOf(b)) })
	return kept
}
