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

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
)

// snapshot is all that the commands read.
type snapshot struct {
	inventory *locate.Inventory
	now       time.Time
	// caller has the flags of the command. They stand in for those of a sidecar that cannot be seen.
	caller *options.Options
	// namespace is that of the claims; "" for all. The PersistentVolumes are always those of the whole cluster.
	namespace      string
	claims         map[types.NamespacedName]*corev1.PersistentVolumeClaim
	pvs            []*corev1.PersistentVolume
	attachments    map[string][]*storagev1.VolumeAttachment // by PersistentVolume
	attachmentsErr error
	namespaces     map[string]namespaceFacts
	// nodes is nil if they cannot be read, or if no volume depends on them.
	nodes undo.NodeCheck
	// apps are by namespace. Only undelete reads them.
	apps map[string]workloads
	// reverted has the PersistentVolumes on which the API server has not kept the Retain of undelete.
	reverted sets.Set[string]

	// The method index sets these. byClaim has the volumes of the namespace by the name in their claimRef.
	byClaim map[types.NamespacedName][]*volume
	drivers map[string]*driver
}

// namespaceFacts are what decides whether a namespace is the one in which a volume was created.
type namespaceFacts struct {
	created, deleted time.Time
	// missing is also set for one that is being deleted.
	missing bool
	err     error
}

// read lists each kind of object, all at the same time. It needs claims, PersistentVolumes and StorageClasses.
func read(ctx context.Context, c *connection, caller *options.Options, namespace string) (*snapshot, error) {
	return readWith(ctx, c, caller, namespace, listPVs)
}

// readWith is like read, but gets the PersistentVolumes from pvs.
func readWith(
	ctx context.Context, c *connection, caller *options.Options, namespace string,
	pvs func(context.Context, *connection) ([]*corev1.PersistentVolume, error),
) (*snapshot, error) {
	s := &snapshot{caller: caller, namespace: namespace, attachments: map[string][]*storagev1.VolumeAttachment{}, apps: map[string]workloads{}}
	var pvsErr, claimsErr error
	var reading sync.WaitGroup
	reading.Go(func() {
		// A flag of the command must not win over the sidecar's: it would promise a delay that nobody keeps.
		noFlags := options.New(options.Environment{})
		s.inventory = locate.Survey{Client: c.Interface, Caller: noFlags, Fallback: caller.LeaseNamespace(), SkipRights: true}.Read(ctx)
	})
	reading.Go(func() { s.pvs, pvsErr = pvs(ctx, c) })
	reading.Go(func() { claimsErr = s.readClaims(ctx, c) })
	reading.Go(func() { s.attachmentsErr = s.readAttachments(ctx, c) })
	reading.Wait()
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

func listPVs(ctx context.Context, c *connection) ([]*corev1.PersistentVolume, error) {
	return locate.All[corev1.PersistentVolume](ctx, locate.Query{Resource: "persistentvolumes"}, c.CoreV1().PersistentVolumes().List)
}

// readPV returns nil if the PersistentVolume doesn't exist. It sends a list, which needs no permission beyond those of read.
func readPV(ctx context.Context, c *connection, name string) (*corev1.PersistentVolume, error) {
	found, err := locate.All[corev1.PersistentVolume](ctx, locate.Named("persistentvolumes", name), c.CoreV1().PersistentVolumes().List)
	return cmp.Or(found...), err
}

func (s *snapshot) readClaims(ctx context.Context, c *connection) error {
	s.claims = map[types.NamespacedName]*corev1.PersistentVolumeClaim{}
	list := c.CoreV1().PersistentVolumeClaims(s.namespace).List
	return locate.Each(ctx, locate.Query{Resource: "persistentvolumeclaims"}, list, func(claim *corev1.PersistentVolumeClaim) {
		s.claims[keyOf(claim)] = claim
	})
}

func (s *snapshot) readAttachments(ctx context.Context, c *connection) error {
	return locate.Each(ctx, locate.Query{Resource: "volumeattachments"}, c.StorageV1().VolumeAttachments().List, func(a *storagev1.VolumeAttachment) {
		name := ptr.Deref(a.Spec.Source.PersistentVolumeName, "")
		s.attachments[name] = append(s.attachments[name], a)
	})
}

// readNodes lists the nodes if a volume may be local to one. An error doesn't hold up a rescue.
func (s *snapshot) readNodes(ctx context.Context, c *connection) {
	if !slices.ContainsFunc(s.pvs, func(pv *corev1.PersistentVolume) bool { return s.covers(pv) && undo.MayBeLocal(pv) }) {
		return
	}
	if nodes, err := follow.New(ctx, c, s.namespace).Nodes(); err == nil {
		s.nodes = undo.Among(nodes)
	}
}

// contradictsClaims reports whether the claim of pv may have been created or removed after the claims were listed.
func (s *snapshot) contradictsClaims(pv *corev1.PersistentVolume) bool {
	return s.covers(pv) && showsRelease(pv) != (stateOf(pv, s.claims[guard.ClaimOf(pv)]) == released)
}

// covers reports whether the snapshot has the claim of pv, if that exists.
func (s *snapshot) covers(pv *corev1.PersistentVolume) bool {
	return pv.Spec.ClaimRef != nil && (s.namespace == "" || s.namespace == pv.Spec.ClaimRef.Namespace)
}

// factsOf returns the facts about a namespace, which is nil if it doesn't exist.
func (s *snapshot) factsOf(namespace *corev1.Namespace) namespaceFacts {
	if namespace != nil && namespace.DeletionTimestamp == nil {
		return namespaceFacts{created: namespace.CreationTimestamp.Time}
	}

	// The next namespace with the name of a missing one is newer than all volumes.
	facts := namespaceFacts{missing: true, created: s.now.Add(time.Second)}
	if namespace != nil {
		facts.deleted = namespace.DeletionTimestamp.Time
	}
	return facts
}

// readNamespaces reads the namespaces of the volumes. If it cannot list them, it reads them one by one.
func (s *snapshot) readNamespaces(ctx context.Context, c *connection) {
	wanted := sets.New[string]()
	for _, pv := range s.pvs {
		if s.covers(pv) {
			wanted.Insert(pv.Spec.ClaimRef.Namespace)
		}
	}
	names, namespaces := wanted.UnsortedList(), c.CoreV1().Namespaces()
	s.namespaces = map[string]namespaceFacts{}
	for _, name := range names {
		s.namespaces[name] = s.factsOf(nil)
	}
	note := func(namespace *corev1.Namespace) { s.namespaces[namespace.Name] = s.factsOf(namespace) }
	if len(names) > 1 {
		if err := locate.Each(ctx, locate.Query{Resource: "namespaces"}, namespaces.List, note); err == nil {
			return
		}
	}
	var mu sync.Mutex
	c.together(ctx, len(names), func(i int) {
		namespace, err := namespaces.Get(ctx, names[i], metav1.GetOptions{})
		mu.Lock()
		defer mu.Unlock()
		if err == nil {
			note(namespace)
		} else if !apierrors.IsNotFound(err) {
			s.namespaces[names[i]] = namespaceFacts{err: err}
		}
	})
}

// readWorkloads lists the pods and StatefulSets of the namespace, unless the snapshot has them.
func (s *snapshot) readWorkloads(ctx context.Context, c *connection, namespace string) {
	if _, done := s.apps[namespace]; done {
		return
	}
	var w workloads
	c.together(ctx, 2, func(i int) {
		if i == 0 {
			w.pods, w.podsErr = locate.All[corev1.Pod](ctx, locate.Query{Resource: "pods"}, c.CoreV1().Pods(namespace).List)
		} else {
			w.sets, w.setsErr = locate.All[appsv1.StatefulSet](ctx, locate.Query{Resource: "statefulsets"}, c.AppsV1().StatefulSets(namespace).List)
		}
	})
	s.apps[namespace] = w
}
