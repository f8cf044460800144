package causes

import (
	"context"
	"errors"
	"sync"
	"time"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/attributesclass"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
)

// readTimeout keeps a request without an answer from blocking the polls of other objects.
const readTimeout = 10 * time.Second

// Config describes a Waker. All fields are required.
type Config struct {
	// Reader has the caches and settings. Its clients are not used.
	Reader *lookup.Reader
	// Snapshots reads snapshots. Its rate limit paces the polls, and should not be that of provisioning.
	Snapshots snapclientset.Interface
	// Client reads VolumeAttributesClasses and Secrets. The same holds for its rate limit.
	Client kubernetes.Interface
	// Waits reports whether a claim still waits for a volume. Others are forgotten.
	Waits func(claim types.UID) bool
	// FailingSince returns when a claim began to fail; zero if it doesn't.
	FailingSince func(claim types.UID) time.Time
	// Wake queues a claim.
	Wake func(claim types.UID)
}

// CachedTopologies is a lookup.Topologies that can answer without requests. With any other, a claim that waits for the
// topology of a node is retried only after its backoff.
type CachedTopologies interface {
	CanRequire(r topology.Request) bool
}

// Waker knows what claims wait for. It is safe for concurrent use.
type Waker struct {
	cfg Config
	// Causes in the caches have their own poller, so that they never wait for a request.
	cached, snapshots, attributes, secrets *poller
}

// New returns a Waker. It wakes no claim before Run.
func New(cfg Config) *Waker {
	return &Waker{
		cfg:        cfg,
		cached:     newPoller(cfg, cachePace),
		snapshots:  newPoller(cfg, requestPace),
		attributes: newPoller(cfg, requestPace),
		secrets:    newSecretPoller(cfg),
	}
}

// Run polls until ctx ends.
func (w *Waker) Run(ctx context.Context) {
	var running sync.WaitGroup
	for _, p := range []*poller{w.cached, w.snapshots, w.attributes, w.secrets} {
		running.Go(func() { loop.Restart(ctx, "causes", p.run) })
	}
	running.Wait()
}

// Observe takes the input and the error of provisioning.MakePlan. They replace what the claim has waited for.
//
// A claim waits only for a condition that is false in its facts. One that fails although its source is ready would
// otherwise be retried at each poll.
func (w *Waker) Observe(f provisioning.Facts, err error) {
	w.cached.forget(f.Claim.UID)
	w.snapshots.forget(f.Claim.UID)
	w.attributes.forget(f.Claim.UID)
	if err == nil {
		return
	}
	switch reason := provisioning.ReasonOf(err); {
	case reason == provisioning.ReasonTopology:
		w.awaitTopology(f)
	case reason == provisioning.ReasonAttributes && (f.VACErr == nil || apierrors.IsNotFound(f.VACErr)):
		w.awaitAttributesClass(f.Claim) // it is missing, or of another driver
	case reason != provisioning.ReasonSource, f.SourceErr != nil:
	case !f.Granted:
		w.awaitGrant(f.Claim, f.Source)
	case f.Source.Kind == source.Claim && !claimReady(f.SourceClaim):
		w.awaitClaim(f.Claim, f.Source)
	case apierrors.IsForbidden(f.ContentErr), errors.Is(f.ContentErr, source.ErrSnapshotsNotServed):
		// Polls would be refused, too.
	case f.Source.Kind == source.Snapshot && (!snapshotReady(f.Snapshot) || !contentReady(f.Content)):
		w.awaitSnapshot(f.Claim, f.Source)
	}
}

func (w *Waker) awaitTopology(f provisioning.Facts) {
	topologies, ok := w.cfg.Reader.Topologies.(CachedTopologies)
	if !ok {
		return
	}
	request := w.cfg.Reader.Settings.TopologyRequest(f.Claim, f.Translated, provisioning.Placement{Node: f.SelectedNode})
	w.cached.await(f.Claim.UID, key{node: f.SelectedNode, class: f.Class.Name, classVersion: f.Class.ResourceVersion},
		func(context.Context) bool { return topologies.CanRequire(request) })
}

func (w *Waker) awaitGrant(claim *corev1.PersistentVolumeClaim, ref source.Reference) {
	namespace := claim.Namespace
	w.cached.await(claim.UID, key{source: ref, grantee: namespace}, func(context.Context) bool {
		grants, err := w.cfg.Reader.Cache.Grants(ref.Namespace)
		return err == nil && source.Granted(ref, namespace, grants)
	})
}

func (w *Waker) awaitClaim(claim *corev1.PersistentVolumeClaim, ref source.Reference) {
	w.cached.await(claim.UID, key{source: ref}, func(context.Context) bool {
		return claimReady(w.cfg.Reader.Cache.Claim(ref.Namespace, ref.Name))
	})
}

func (w *Waker) awaitSnapshot(claim *corev1.PersistentVolumeClaim, ref source.Reference) {
	w.snapshots.await(claim.UID, key{source: ref}, func(ctx context.Context) bool {
		ready, err := w.readSnapshot(ctx, ref)
		if err != nil { // the retries of the claim report it
			klog.FromContext(ctx).V(5).Info("Cannot poll the snapshot", "VolumeSnapshot", klog.KRef(ref.Namespace, ref.Name), "err", err)
		}
		return ready
	})
}

func (w *Waker) awaitAttributesClass(claim *corev1.PersistentVolumeClaim) {
	name := ptr.Deref(claim.Spec.VolumeAttributesClassName, "")
	w.attributes.await(claim.UID, key{class: name}, func(ctx context.Context) bool {
		ctx, cancel := context.WithTimeout(ctx, readTimeout)
		defer cancel()
		class, err := attributesclass.Get(ctx, w.cfg.Client, name)
		return err == nil && class.DriverName == w.cfg.Reader.Settings.Driver // the retries of the claim report errors
	})
}

// readSnapshot reads whether a snapshot and its content are ready.
func (w *Waker) readSnapshot(ctx context.Context, ref source.Reference) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	client := w.cfg.Snapshots.SnapshotV1()
	snapshot, err := client.VolumeSnapshots(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	if err != nil || !snapshotReady(snapshot) {
		return false, err
	}
	content, err := client.VolumeSnapshotContents().Get(ctx, *snapshot.Status.BoundVolumeSnapshotContentName, metav1.GetOptions{})
	return err == nil && contentReady(content), err
}

func claimReady(claim *corev1.PersistentVolumeClaim) bool {
	return claim != nil && claim.DeletionTimestamp == nil && claim.Status.Phase == corev1.ClaimBound
}

func snapshotReady(snapshot *snapv1.VolumeSnapshot) bool {
	if snapshot == nil || snapshot.DeletionTimestamp != nil || snapshot.Status == nil {
		return false
	}
	return snapshot.Status.BoundVolumeSnapshotContentName != nil && ptr.Deref(snapshot.Status.ReadyToUse, false)
}

func contentReady(content *snapv1.VolumeSnapshotContent) bool {
	return content != nil && content.Status != nil && ptr.Deref(content.Status.SnapshotHandle, "") != ""
}
