package protector

import (
	"context"
	"sync"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/deleter/internal/sharedread"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/events"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// finalizerWorkers is the number of workers that change finalizers of existing PersistentVolumes.
const finalizerWorkers = 2

// Provisioner is the part of the provisioner that the removal of a finalizer concerns.
type Provisioner interface {
	// Retain returns an error while a Lease may have an operation that would delete the volume of pv.
	Retain(pv *corev1.PersistentVolume) error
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
	// Pod is that of this process. It gets a warning while too many volumes wait for their delete delay.
	Pod *corev1.ObjectReference
}

// Protector keeps the finalizer and the delete delay of PVs up to date. It has its own workers, so
// that it does not delay deletions.
type Protector struct {
	reader       *lookup.Reader
	cache        lookup.Cache
	settings     provisioning.Settings
	client       kubernetes.Interface
	background   kubernetes.Interface
	pvFinalizers *cluster.PVFinalizers
	events       *events.Recorder
	provisioner  Provisioner
	undeleted    func() []string
	isErased     func(pv types.UID) bool
	pod          *corev1.ObjectReference // nil if it is not known

	queue         *loop.Loop[string] // names of PersistentVolumes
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
		Name: "pvfinalizers", Workers: finalizerWorkers, RetryStart: cfg.RetryStart, RetryMax: cfg.RetryMax,
		Flow: p.phaseFlowOf,
	})
	return p, err
}

// phaseFlowOf lets released PersistentVolumes take turns with the bound ones, of which thousands may need a patch at once.
func (p *Protector) phaseFlowOf(name string) (flow loop.Flow) {
	if pv := p.cache.PV(name); pv != nil {
		flow.Class = string(pv.Status.Phase)
	}
	return flow
}

// Run works until ctx ends. That cancels its requests, which the next process repeats.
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

// forgetDeleted drops the state of pv if its delete event came while that state was being updated.
func (p *Protector) forgetDeleted(pv *corev1.PersistentVolume) {
	if p.reader.CachedPV(pv) == nil {
		p.Forget(pv)
	}
}
