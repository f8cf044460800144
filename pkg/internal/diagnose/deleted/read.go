package deleted

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
)

// snapshot is all that the commands read.
type snapshot struct {
	*locate.Inventory
	now time.Time
	// caller has the flags of the command. They stand in for those of a sidecar that cannot be seen.
	caller *options.Options
	// namespace is that of the claims; "" for all. The PersistentVolumes are always those of the whole cluster.
	namespace      string
	claims         map[types.NamespacedName]*corev1.PersistentVolumeClaim
	pvs            []*corev1.PersistentVolume
	attachments    map[string][]*storagev1.VolumeAttachment // by PersistentVolume
	attachmentsErr error
	namespaces     map[string]namespaceFacts

	// The method index sets these. byClaim has the volumes of the namespace by the name in their claimRef.
	byClaim map[types.NamespacedName][]*volume
	drivers map[string]*driver
}

// namespaceFacts are what decides whether a namespace is the one in which a volume was created.
type namespaceFacts struct {
	created time.Time
	// missing is also set for one that is being deleted.
	missing bool
	err     error
}

// read lists each kind of object, all at the same time. It needs claims, PersistentVolumes and StorageClasses.
func read(ctx context.Context, c *connection, caller *options.Options, namespace string) (*snapshot, error) {
	s := &snapshot{caller: caller, namespace: namespace, attachments: map[string][]*storagev1.VolumeAttachment{}}
	var pvsErr, claimsErr error
	var reading sync.WaitGroup
	reading.Go(func() {
		// A flag of the command must not win over the sidecar's: it would promise a delay that nobody keeps.
		noFlags := options.New(options.Environment{})
		s.Inventory = locate.Survey{Client: c, Caller: noFlags, Fallback: caller.LeaseNamespace(), SkipRights: true}.Read(ctx)
	})
	reading.Go(func() { s.pvs, pvsErr = listPVs(ctx, c) })
	reading.Go(func() { claimsErr = s.readClaims(ctx, c) })
	reading.Go(func() { s.attachmentsErr = s.readAttachments(ctx, c) })
	reading.Wait()
	if claimsErr == nil && slices.ContainsFunc(s.pvs, s.mayBeAheadOfClaims) {
		claimsErr = s.readClaims(ctx, c)
	}
	if err := cmp.Or(context.Cause(ctx), pvsErr, claimsErr, s.ClassesErr); err != nil {
		return nil, withRole(err)
	}
	s.now = c.now()
	s.index()
	return s, nil
}

// withRole adds the way out to the error of a read that was refused.
func withRole(err error) error {
	if apierrors.IsForbidden(err) {
		return fmt.Errorf("%w; ask for the ClusterRole of explain-rights.yaml", err)
	}
	return err
}

func listPVs(ctx context.Context, c *connection) ([]*corev1.PersistentVolume, error) {
	return locate.All[corev1.PersistentVolume](ctx, locate.Query{Resource: "persistentvolumes"}, c.CoreV1().PersistentVolumes().List)
}

func (s *snapshot) readClaims(ctx context.Context, c *connection) error {
	s.claims = map[types.NamespacedName]*corev1.PersistentVolumeClaim{}
	list := c.CoreV1().PersistentVolumeClaims(s.namespace).List
	return locate.Each(ctx, locate.Query{Resource: "persistentvolumeclaims"}, list, func(claim *corev1.PersistentVolumeClaim) {
		s.claims[types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}] = claim
	})
}

func (s *snapshot) readAttachments(ctx context.Context, c *connection) error {
	return locate.Each(ctx, locate.Query{Resource: "volumeattachments"}, c.StorageV1().VolumeAttachments().List, func(a *storagev1.VolumeAttachment) {
		name := ptr.Deref(a.Spec.Source.PersistentVolumeName, "")
		s.attachments[name] = append(s.attachments[name], a)
	})
}

// mayBeAheadOfClaims reports whether the claim of pv may only seem gone, because it is younger than the list of claims.
func (s *snapshot) mayBeAheadOfClaims(pv *corev1.PersistentVolume) bool {
	return s.covers(pv) && !showsRelease(pv) && stateOf(pv, s.claims[guard.ClaimOf(pv)]) == released
}

// covers reports whether the snapshot has the claim of pv, if that exists.
func (s *snapshot) covers(pv *corev1.PersistentVolume) bool {
	return pv.Spec.ClaimRef != nil && (s.namespace == "" || s.namespace == pv.Spec.ClaimRef.Namespace)
}

// readNamespaces reads them one by one, because explain-rights.yaml grants no list.
func (s *snapshot) readNamespaces(ctx context.Context, c *connection, names ...string) {
	const atOnce = 16
	var mu sync.Mutex
	s.namespaces = map[string]namespaceFacts{}
	// Each name gets its turn also after a time-out, so that it has the error.
	workqueue.ParallelizeUntil(context.WithoutCancel(ctx), atOnce, len(names), func(i int) {
		namespace, err := c.CoreV1().Namespaces().Get(ctx, names[i], metav1.GetOptions{})
		mu.Lock()
		defer mu.Unlock()
		switch {
		case apierrors.IsNotFound(err), err == nil && namespace.DeletionTimestamp != nil:
			// The next namespace of that name is younger than all volumes.
			s.namespaces[names[i]] = namespaceFacts{missing: true, created: s.now.Add(time.Second)}
		case err != nil:
			s.namespaces[names[i]] = namespaceFacts{err: err}
		default:
			s.namespaces[names[i]] = namespaceFacts{created: namespace.CreationTimestamp.Time}
		}
	})
}
