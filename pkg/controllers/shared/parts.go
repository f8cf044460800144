package shared

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/process/trace"
)

// Parts are the dependencies that the controllers which create and delete volumes have in common.
// Create them with New. Optional fields may be set before the first controller is created.
type Parts struct {
	// Reader reads the objects that the controllers base their decisions on. Its caches must have
	// synced before a controller runs.
	Reader *lookup.Reader
	// Events records events on claims and PersistentVolumes.
	Events *events.Recorder
	// Background is a client with its own rate limit, for requests that no claim waits for.
	Background kubernetes.Interface
	// PVAccess tracks which verbs on PersistentVolumes the sidecar has no permission for.
	PVAccess *cluster.Access
	// Finalizers changes the finalizers of PersistentVolumes.
	Finalizers *cluster.PVFinalizers

	// Locks has a lock for each volume name. Drivers identify a volume by its name, and two claims
	// may get the same name if names are short (--volume-name-uuid-length).
	Locks *loop.Locks
	// Deletions keeps CreateVolume and DeleteVolume calls for the same directory from overlapping.
	Deletions *deletions.Tracker

	// RetryStart is the first delay of the exponential backoff (--retry-interval-start).
	RetryStart time.Duration
	// RetryMax is the longest delay of the backoff (--retry-interval-max).
	RetryMax time.Duration

	// Observer is notified of created and deleted volumes.
	Observer Observer
	// Tracer is optional, and creates a span for each attempt.
	Tracer *trace.Tracer
	// Registerer is optional, and registers the metrics.
	Registerer prometheus.Registerer
	// Gate is optional, and blocks the workers while the driver is disconnected; see loop.Config.
	Gate func(ctx context.Context) error
	// WithMigrated returns the context for a call to the driver. migrated is true for a volume of
	// an in-tree plugin that was migrated to CSI.
	WithMigrated func(ctx context.Context, migrated bool) context.Context
}

// Observer is notified of created and deleted volumes, for example to refresh the storage capacity.
// Its methods must not block, and may be called concurrently.
type Observer interface {
	// VolumeCreated and VolumeDeleted get the node affinity of the PersistentVolume, which may be nil.
	VolumeCreated(class string, affinity *corev1.VolumeNodeAffinity)
	VolumeDeleted(class string, affinity *corev1.VolumeNodeAffinity)
	// CreateFailed is called when CreateVolume fails, or when a claim needs a change or another node.
	CreateFailed(class string)
}

// NoObserver is an Observer that does nothing.
type NoObserver struct{}

// VolumeCreated implements Observer.
func (NoObserver) VolumeCreated(string, *corev1.VolumeNodeAffinity) {}

// VolumeDeleted implements Observer.
func (NoObserver) VolumeDeleted(string, *corev1.VolumeNodeAffinity) {}

// CreateFailed implements Observer.
func (NoObserver) CreateFailed(string) {}

// New returns Parts without Observer and WithMigrated, which the caller must set. All arguments are required.
func New(
	reader *lookup.Reader, recorder *events.Recorder, background kubernetes.Interface, retryStart, retryMax time.Duration,
) *Parts {
	access := cluster.NewAccess(background, cluster.PVResource(), metav1.NamespaceAll)
	return &Parts{
		Reader:     reader,
		Events:     recorder,
		Background: background,
		PVAccess:   access,
		Finalizers: cluster.NewPVFinalizers(access),
		Locks:      &loop.Locks{},
		Deletions:  &deletions.Tracker{},
		RetryStart: retryStart,
		RetryMax:   retryMax,
	}
}

// CheckRequired returns an error that names the missing fields of a Config, or nil if there are
// none. isUnset maps the name of each required field to whether it is unset.
func CheckRequired(isUnset map[string]bool) error {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(isUnset)) {
		if isUnset[name] {
			errs = append(errs, fmt.Errorf("no %s", name))
		}
	}
	return errors.Join(errs...)
}
