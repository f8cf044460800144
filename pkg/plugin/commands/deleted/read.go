package deleted

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	pkgvolume "github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file reads a cluster state from the API server.

// Listed are complete lists of the cluster that a caller has read already. A list that is nil is read again.
type Listed struct {
	PVs    []*corev1.PersistentVolume
	Claims map[types.NamespacedName]*corev1.PersistentVolumeClaim
	// Attachments is keyed by the name of the PV.
	Attachments map[string][]*storagev1.VolumeAttachment
	SidecarPods locate.SidecarPods
}

// read returns a cluster state for the claims of the namespace ("" for all). It fails if the claims, PVs
// or StorageClasses can't be listed. All other objects are optional.
func read(ctx context.Context, c *connection, callerOptions *options.Options, namespace string) (*clusterState, error) {
	return readWith(ctx, c, callerOptions, namespace, Listed{})
}

// readWith is like read, but uses the lists that the caller has.
func readWith(
	ctx context.Context, c *connection, callerOptions *options.Options, namespace string, listed Listed,
) (*clusterState, error) {
	s := &clusterState{
		callerOptions:        callerOptions,
		namespace:            namespace,
		workloadsByNamespace: map[string]workloads{},
		pvs:                  listed.PVs,
		claims:               listed.Claims,
		attachments:          listed.Attachments,
	}

	var pvsErr, claimsErr error
	var reads []func()
	if s.pvs == nil {
		reads = append(reads, func() { s.pvs, pvsErr = listPVs(ctx, c) })
	}
	if s.claims == nil {
		reads = append(reads, func() { claimsErr = s.readClaims(ctx, c) })
	}
	if s.attachments == nil {
		reads = append(reads, func() { s.attachmentsErr = retryBriefly(ctx, func() error { return s.readAttachments(ctx, c) }) })
	}
	s.readInventory(ctx, c, listed.SidecarPods, reads...)

	// The lists were read at the same time, so the claims can be older than the PVs.
	if claimsErr == nil && slices.ContainsFunc(s.pvs, s.contradictsClaims) {
		claimsErr = s.readClaims(ctx, c)
	}
	if err := cmp.Or(context.Cause(ctx), pvsErr, claimsErr, s.inventory.ClassesErr); err != nil {
		return nil, err
	}

	s.readNodes(ctx, c)
	s.now = c.now()
	s.readNamespaces(ctx, c)
	s.index()
	return s, nil
}

// readInventory reads the StorageClasses, and looks for the sidecars. It runs the other reads at the
// same time.
func (s *clusterState) readInventory(ctx context.Context, c *connection, pods locate.SidecarPods, alongside ...func()) {
	// A flag of the command must not override the sidecar's flag, because the command could then
	// promise a delete delay that nobody enforces.
	noFlags := options.New(options.Environment{})
	survey := locate.Survey{
		Client:      c.Interface,
		Clock:       c.clock,
		Caller:      noFlags,
		Fallback:    s.callerOptions.LeaseNamespace(),
		SkipRights:  true,
		SidecarPods: pods,
	}
	s.inventory = survey.Read(ctx, alongside...)
}

func listPVs(ctx context.Context, c *connection) ([]*corev1.PersistentVolume, error) {
	list := c.CoreV1().PersistentVolumes().List
	return locate.All[corev1.PersistentVolume](ctx, locate.Query{Resource: "persistentvolumes"}, list)
}

// readPV returns the PV, or nil if it doesn't exist. It sends a list instead of a get, so that it
// needs no more permissions than read.
func readPV(ctx context.Context, c *connection, name string) (*corev1.PersistentVolume, error) {
	list := c.CoreV1().PersistentVolumes().List
	found, err := locate.All[corev1.PersistentVolume](ctx, locate.Named("persistentvolumes", name), list)
	return firstOrNil(found), err
}

func (s *clusterState) readClaims(ctx context.Context, c *connection) error {
	s.claims = map[types.NamespacedName]*corev1.PersistentVolumeClaim{}
	store := func(claim *corev1.PersistentVolumeClaim) { s.claims[keyOf(claim)] = claim }
	list := c.CoreV1().PersistentVolumeClaims(s.namespace).List
	return locate.Each(ctx, locate.Query{Resource: "persistentvolumeclaims"}, list, store)
}

func (s *clusterState) readAttachments(ctx context.Context, c *connection) error {
	s.attachments = map[string][]*storagev1.VolumeAttachment{}
	store := func(attachment *storagev1.VolumeAttachment) {
		pvName := ptr.Deref(attachment.Spec.Source.PersistentVolumeName, "")
		s.attachments[pvName] = append(s.attachments[pvName], attachment)
	}
	list := c.StorageV1().VolumeAttachments().List
	return locate.Each(ctx, locate.Query{Resource: "volumeattachments"}, list, store)
}

// readNodes lists the nodes if a volume may be local to one. It ignores an error, which must not
// hold up a rescue.
func (s *clusterState) readNodes(ctx context.Context, c *connection) {
	needsNodes := slices.ContainsFunc(s.pvs, func(pv *corev1.PersistentVolume) bool {
		return s.covers(pv) && undo.MayBeLocal(pv)
	})
	if !needsNodes {
		return
	}
	if nodes, err := follow.New(ctx, c, s.namespace).Nodes(); err == nil {
		s.nodes = undo.Among(nodes)
	}
}

// contradictsClaims reports whether the PV's phase disagrees with the listed claims. Its claim may
// then have been created or removed after they were listed.
func (s *clusterState) contradictsClaims(pv *corev1.PersistentVolume) bool {
	if !s.covers(pv) {
		return false
	}
	claimsShowRelease := stateOf(pv, s.claims[deleteguard.ClaimOf(pv)]) == released
	return pkgvolume.ShowsRelease(pv) != claimsShowRelease
}

// readNamespaces reads the namespaces in which the volumes have their claims.
func (s *clusterState) readNamespaces(ctx context.Context, c *connection) {
	wanted := sets.New[string]()
	for _, pv := range s.pvs {
		if s.covers(pv) {
			wanted.Insert(pv.Spec.ClaimRef.Namespace)
		}
	}
	names := wanted.UnsortedList()

	// A namespace counts as missing until it is found.
	s.namespaces = map[string]namespaceFacts{}
	for _, name := range names {
		s.namespaces[name] = s.namespaceFactsOf(nil)
	}

	if len(names) > 1 {
		list := c.CoreV1().Namespaces().List
		err := locate.Each(ctx, locate.Query{Resource: "namespaces"}, list, s.storeNamespace)
		if err == nil {
			return
		}
	}
	// There is only one namespace, or the namespaces can't be listed.
	s.getNamespaces(ctx, c, names)
}

// getNamespaces reads each namespace with a request of its own.
func (s *clusterState) getNamespaces(ctx context.Context, c *connection, names []string) {
	client := c.CoreV1().Namespaces()
	var mu sync.Mutex
	c.inParallel(ctx, len(names), func(i int) {
		namespace, err := client.Get(ctx, names[i], metav1.GetOptions{})

		mu.Lock()
		defer mu.Unlock()
		if err == nil {
			s.storeNamespace(namespace)
		} else if !apierrors.IsNotFound(err) {
			s.namespaces[names[i]] = namespaceFacts{err: err}
		}
	})
}

func (s *clusterState) storeNamespace(namespace *corev1.Namespace) {
	s.namespaces[namespace.Name] = s.namespaceFactsOf(namespace)
}

// namespaceFactsOf returns the facts about a namespace. Pass nil for one that doesn't exist.
func (s *clusterState) namespaceFactsOf(namespace *corev1.Namespace) namespaceFacts {
	if namespace != nil && namespace.DeletionTimestamp == nil {
		return namespaceFacts{created: namespace.CreationTimestamp.Time}
	}

	// The next namespace with this name will be newer than all volumes.
	facts := namespaceFacts{isMissing: true, created: s.now.Add(time.Second)}
	if namespace != nil {
		facts.deleted = namespace.DeletionTimestamp.Time
	}
	return facts
}

// readWorkloads lists the pods and StatefulSets of the namespace, unless the cluster state has them.
func (s *clusterState) readWorkloads(ctx context.Context, c *connection, namespace string) {
	if _, found := s.workloadsByNamespace[namespace]; found {
		return
	}

	var w workloads
	readPods := func() {
		list := c.CoreV1().Pods(namespace).List
		w.pods, w.podsErr = locate.All[corev1.Pod](ctx, locate.Query{Resource: "pods"}, list)
	}
	readStatefulSets := func() {
		list := c.AppsV1().StatefulSets(namespace).List
		everySet := locate.Query{Resource: "statefulsets"}
		w.statefulSets, w.statefulSetsErr = locate.All[appsv1.StatefulSet](ctx, everySet, list)
	}
	reads := []func(){readPods, readStatefulSets}
	c.inParallel(ctx, len(reads), func(i int) { reads[i]() })

	w.index()
	s.workloadsByNamespace[namespace] = w
}
