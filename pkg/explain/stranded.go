package explain

import (
	"context"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
)

const checkVolumesCompatible = "VolumesCompatible"

// findConflicts returns those of the pods without a node in a namespace, "" for all. Call list first.
func (q *inquiry) findConflicts(ctx context.Context, namespace string) (conflicts []waits.Conflict, _ error) {
	core := q.api.Caches.CoreV1()
	pods, err := locate.All[corev1.Pod](ctx, locate.Query{Resource: "pods", Fields: "spec.nodeName="}, core.Pods(namespace).List)
	pods = slices.DeleteFunc(pods, func(pod *corev1.Pod) bool { return !waits.MayConflict(pod) })
	if err != nil || len(pods) == 0 {
		return nil, err
	}
	facts := waits.PodFacts{Claims: map[types.NamespacedName]*corev1.PersistentVolumeClaim{}, PVs: q.pvs, Classes: q.classes}
	err = locate.Each(ctx, locate.Query{Resource: "persistentvolumeclaims"}, core.PersistentVolumeClaims(namespace).List, func(claim *corev1.PersistentVolumeClaim) {
		facts.Claims[types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}] = claim
	})
	if err != nil {
		return nil, err
	}
	facts.Nodes = sync.OnceValues(func() ([]*corev1.Node, error) {
		return locate.All[corev1.Node](ctx, locate.Query{Resource: "nodes"}, core.Nodes().List)
	})
	return facts.Conflicts(pods)
}

// observeConflicts makes it the cause of a bound claim that its pod has another volume which excludes this one.
func (q *inquiry) observeConflicts(ctx context.Context, e *ClaimExplanation) {
	const check, statement = checkVolumesCompatible, "a node can reach all volumes of each pod that uses the PVC"
	var err error
	if !q.all {
		q.conflicts, err = q.findConflicts(ctx, e.Claim.Namespace)
	}
	for _, c := range q.conflicts {
		if c.Older.Claim.UID == e.Claim.UID || c.Newer.Claim.UID == e.Claim.UID {
			e.addObserved(check, statement, CheckFailed, c.Cause)
			e.adopt(c.Wait)
			return
		}
	}
	if err != nil {
		cause := waits.Unreadable("list pods and nodes", err)
		e.addObserved(check, statement, CheckUnknown, cause)
		e.tellf("It is unknown whether %s: %s.", statement, cause)
	}
}

// strandedWaiters returns one claim of each conflict. A caller who may not read pods or nodes gets those that can be seen.
func (q *inquiry) strandedWaiters(ctx context.Context) (all []waiter, err error) {
	q.conflicts, err = q.findConflicts(ctx, metav1.NamespaceAll)
	if err != nil && !apierrors.IsForbidden(err) {
		return nil, err
	}
	seen := sets.New[types.UID]()
	for _, c := range q.conflicts {
		if m, found := c.MountOf(q.Driver); found && !seen.Has(m.Claim.UID) {
			seen.Insert(m.Claim.UID)
			all = append(all, waiter{m.Claim.Namespace, m.Claim.Name, locate.VolumeDriver(m.PV), m.Claim.CreationTimestamp.Time})
		}
	}
	return all, nil
}
