package protector

import (
	"context"
	"sync"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/deleter/internal/sharedread"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// finalizerWorkers is the number of workers that patch the finalizer of PersistentVolumes (PVs).
const finalizerWorkers = 2

// Provisioner is what the Protector needs from the provisioner when it removes a finalizer.
type Provisioner interface {
	// ClearForRetention returns an error while a Lease may record a CreateVolume call from which a
	// later process would delete the volume of pv.
	ClearForRetention(pv *corev1.PersistentVolume) error
	// ReportPV tells the administrator to look for the volume of pv.
	ReportPV(ctx context.Context, pv *corev1.PersistentVolume, reason provisioning.ReportReason, event provisioning.Event)
}

// Config describes a Protector. All fields but Pod are required.
type Config struct {
	*shared.Parts
	Provisioner Provisioner
	// Undeleted returns the names of the released PVs whose volume still exists. It may include others.
	Undeleted func() []string
	// IsErased reports whether this process has deleted the volume of a PV.
	IsErased func(pv types.UID) bool
	// Pod is the sidecar's own pod. It gets a Warning while too many volumes wait for a delete delay.
	Pod *corev1.ObjectReference
}

// Protector keeps the finalizer of PVs up to date, and the annotation with their delete delay, which
// is how long a released volume is kept. It has its own workers, so that it doesn't slow down deletions.
type Protector struct {
	reader       *lookup.Reader
	cache        lookup.Cache
	settings     provisioning.Settings
	client       kubernetes.Interface
	background   kubernetes.Interface // It has its own rate limit, for requests that no PVC waits for.
	pvFinalizers *cluster.PVFinalizers
	events       *events.Recorder
	provisioner  Provisioner
	undeleted    func() []string
	isErased     func(pv types.UID) bool
	pod          *corev1.ObjectReference // It is nil if the pod is unknown.

	queue         *loop.Loop[string] // The keys are the names of PVs.
	states        states
	classReads    sharedread.Group[*storagev1.StorageClass]
	history       delayHistory
	earlierEvents earlierEvents
	backlog       backlog
}

// New returns a Protector for cfg. It sends no request.
func New(cfg Config) (p *Protector, err error) {
	p = &Protector{
		reader:       cfg.Reader,
		cache:        cfg.Reader.Cache,
		settings:     cfg.Reader.Settings,
		client:       cfg.Reader.Client,
		background:   cfg.Background,
		pvFinalizers: cfg.Finalizers,
		events:       cfg.Events,
		provisioner:  cfg.Provisioner,
		undeleted:    cfg.Undeleted,
		isErased:     cfg.IsErased,
		pod:          cfg.Pod,
		states:       states{byUID: map[types.UID]state{}},
		backlog:      backlog{changed: make(chan struct{}, 1)},
	}
	p.queue, err = loop.New(loop.Config[string]{
		Name:       "pvfinalizers",
		Workers:    finalizerWorkers,
		RetryStart: cfg.RetryStart,
		RetryMax:   cfg.RetryMax,
		Flow:       p.phaseFlowOf,
	})
	return p, err
}

// phaseFlowOf uses the phase of a PV as its flow, which is a group that gets a fair share of the workers.
// Thousands of bound PVs may need a patch at once, and the released ones must not wait behind them.
func (p *Protector) phaseFlowOf(name string) (flow loop.Flow) {
	if pv := p.cache.PV(name); pv != nil {
		flow.Class = string(pv.Status.Phase)
	}
	return flow
}

// Run processes the queue until ctx is canceled. The next process repeats any interrupted request.
func (p *Protector) Run(ctx context.Context) {
	var watcher sync.WaitGroup
	watcher.Go(func() { loop.Restart(ctx, "delayed volumes", p.watchBacklog) })
	p.queue.Run(ctx, ctx, p.sync)
	watcher.Wait()
}

// Remembered returns the names of the PVs that have a state.
func (p *Protector) Remembered() []string {
	return p.states.where(func(state) bool { return true })
}

// Forget drops the state of a deleted PersistentVolume.
func (p *Protector) Forget(pv *corev1.PersistentVolume) {
	p.queue.Forget(pv.Name)
	p.events.Forget(pv.UID)
	p.states.forget(pv.UID)
}

// forgetIfDeleted drops the state of pv if its delete event came while that state was being updated.
func (p *Protector) forgetIfDeleted(pv *corev1.PersistentVolume) {
	if p.reader.CachedPV(pv) == nil {
		p.Forget(pv)
	}
}
