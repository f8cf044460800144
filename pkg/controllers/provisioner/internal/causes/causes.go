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

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// readTimeout keeps a request that hangs from blocking the polls of other objects.
const readTimeout = 10 * time.Second

// Config describes a Waker. All fields are required.
type Config struct {
	// Reader provides the caches and settings. Its clients are not used.
	Reader *lookup.Reader
	// Snapshots reads VolumeSnapshots and their contents. Its rate limit paces the polls, and
	// should be separate from the one for provisioning.
	Snapshots snapclientset.Interface
	// Client reads VolumeAttributesClasses and Secrets. It should have a separate rate limit too.
	Client kubernetes.Interface
	// Waits reports whether a claim still waits for a volume. A claim that doesn't is forgotten.
	Waits func(claim types.UID) bool
	// FailingSince returns when a claim began to fail, or the zero time if it isn't failing.
	FailingSince func(claim types.UID) time.Time
	// Wake adds a claim to the provisioner's workqueue.
	Wake func(claim types.UID)
}

// Waker polls the objects that failed claims are waiting for, such as a snapshot that isn't ready,
// and queues those claims once the object is ready. It is safe for concurrent use.
type Waker struct {
	cfg Config
	// cachePoller polls what the informer caches can show: topologies, ReferenceGrants and the sources
	// of clones. It is separate so that these polls never wait for a request to the API server.
	cachePoller *poller
	// The other pollers read VolumeSnapshots, VolumeAttributesClasses and Secrets.
	snapshotPoller   *poller
	attributesPoller *poller
	secretPoller     *poller
}

// New returns a Waker, which does not poll until Run is called.
func New(cfg Config) *Waker {
	return &Waker{
		cfg:              cfg,
		cachePoller:      newPoller(cfg, cacheSchedule),
		snapshotPoller:   newPoller(cfg, requestSchedule),
		attributesPoller: newPoller(cfg, requestSchedule),
		secretPoller:     newSecretPoller(cfg),
	}
}

// Run polls until ctx ends.
func (w *Waker) Run(ctx context.Context) {
	var running sync.WaitGroup
	for _, p := range []*poller{w.cachePoller, w.snapshotPoller, w.attributesPoller, w.secretPoller} {
		running.Go(func() { loop.Restart(ctx, "causes", p.run) })
	}
	running.Wait()
}

// Observe takes the input and the error of provisioning.MakePlan, and starts polling the object that
// the claim waits for, if any. It ends the claim's earlier wait, unless that wait is for a Secret.
//
// A claim waits only for a condition that was false when its facts were read. If it waited for a
// source that was ready all along, each poll would retry the claim.
func (w *Waker) Observe(facts provisioning.PlanFacts, err error) {
	w.cachePoller.forget(facts.Claim.UID)
	w.snapshotPoller.forget(facts.Claim.UID)
	w.attributesPoller.forget(facts.Claim.UID)
	if err == nil {
		return
	}

	switch reason := provisioning.ReasonOf(err); {
	case reason == provisioning.ReasonTopology:
		w.awaitTopology(facts)
	case reason == provisioning.ReasonAttributes && (facts.VACErr == nil || apierrors.IsNotFound(facts.VACErr)):
		// The VolumeAttributesClass is missing, or belongs to another driver.
		w.awaitAttributesClass(facts.Claim)
	case reason != provisioning.ReasonSource, facts.SourceErr != nil:
		// The cases below are about the data source. There is nothing to poll if the failure has
		// another reason, or if the reference to the source is invalid.
	case !facts.Granted:
		w.awaitGrant(facts.Claim, facts.Source)
	case facts.Source.Kind == source.Claim && !isClaimReady(facts.SourceClaim):
		w.awaitSourceClaim(facts.Claim, facts.Source)
	case apierrors.IsForbidden(facts.ContentErr), errors.Is(facts.ContentErr, source.ErrSnapshotsNotServed):
		// Polls would fail in the same way, so the claim is left to its backoff.
	case facts.Source.Kind == source.Snapshot && (!isSnapshotReady(facts.Snapshot) || !isContentReady(facts.Content)):
		w.awaitSnapshot(facts.Claim, facts.Source)
	}
}

// The following await methods don't block. Each registers a condition with a poller.

func (w *Waker) awaitTopology(facts provisioning.PlanFacts) {
	topologies := w.cfg.Reader.Topologies
	if topologies == nil {
		return
	}
	request := w.cfg.Reader.Settings.TopologyRequest(facts.Claim, facts.Translated,
		provisioning.Placement{Node: facts.SelectedNode})
	w.cachePoller.await(facts.Claim.UID,
		causeKey{node: facts.SelectedNode, class: facts.Class.Name, classVersion: facts.Class.ResourceVersion},
		func(context.Context) bool { return topologies.CanRequire(request) })
}

func (w *Waker) awaitGrant(claim *corev1.PersistentVolumeClaim, ref source.Reference) {
	namespace := claim.Namespace
	w.cachePoller.await(claim.UID, causeKey{source: ref, grantee: namespace}, func(context.Context) bool {
		grants, err := w.cfg.Reader.Cache.Grants(ref.Namespace)
		return err == nil && source.Granted(ref, namespace, grants)
	})
}

func (w *Waker) awaitSourceClaim(claim *corev1.PersistentVolumeClaim, ref source.Reference) {
	w.cachePoller.await(claim.UID, causeKey{source: ref}, func(context.Context) bool {
		return isClaimReady(w.cfg.Reader.Cache.Claim(ref.Namespace, ref.Name))
	})
}

func (w *Waker) awaitSnapshot(claim *corev1.PersistentVolumeClaim, ref source.Reference) {
	w.snapshotPoller.await(claim.UID, causeKey{source: ref}, func(ctx context.Context) bool {
		ready, err := w.readSnapshot(ctx, ref)
		if err != nil {
			// Logging is enough, because the claim's own retries report the error.
			klog.FromContext(ctx).V(5).Info("Cannot poll the snapshot",
				"VolumeSnapshot", klog.KRef(ref.Namespace, ref.Name), "err", err)
		}
		return ready
	})
}

func (w *Waker) awaitAttributesClass(claim *corev1.PersistentVolumeClaim) {
	name := ptr.Deref(claim.Spec.VolumeAttributesClassName, "")
	w.attributesPoller.await(claim.UID, causeKey{class: name}, func(ctx context.Context) bool {
		ctx, cancel := context.WithTimeout(ctx, readTimeout)
		defer cancel()
		class, err := cluster.GetAttributesClass(ctx, w.cfg.Client, name)
		// An error is ignored here, because the claim's own retries report it.
		return err == nil && class.DriverName == w.cfg.Reader.Settings.Driver
	})
}

// readSnapshot asks the API server whether a snapshot and its content are ready.
func (w *Waker) readSnapshot(ctx context.Context, ref source.Reference) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	client := w.cfg.Snapshots.SnapshotV1()
	snapshot, err := client.VolumeSnapshots(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	if err != nil || !isSnapshotReady(snapshot) {
		return false, err
	}
	content, err := client.VolumeSnapshotContents().Get(
		ctx, *snapshot.Status.BoundVolumeSnapshotContentName, metav1.GetOptions{})
	return err == nil && isContentReady(content), err
}

func isClaimReady(claim *corev1.PersistentVolumeClaim) bool {
	return claim != nil && claim.DeletionTimestamp == nil && claim.Status.Phase == corev1.ClaimBound
}

func isSnapshotReady(snapshot *snapv1.VolumeSnapshot) bool {
	if snapshot == nil || snapshot.DeletionTimestamp != nil || snapshot.Status == nil {
		return false
	}
	return snapshot.Status.BoundVolumeSnapshotContentName != nil && ptr.Deref(snapshot.Status.ReadyToUse, false)
}

func isContentReady(content *snapv1.VolumeSnapshotContent) bool {
	return content != nil && content.Status != nil && ptr.Deref(content.Status.SnapshotHandle, "") != ""
}
