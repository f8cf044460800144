package rebinder

import (
	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Rebinder gives a recreated PVC the PersistentVolume of an earlier PVC with the same name, instead
// of a new volume. It runs in the provisioner's workers, and is safe for concurrent use.
type Rebinder struct {
	reader        *lookup.Reader
	pvAccess      *cluster.Access
	waitingClaims WaitingClaims
	events        *events.Recorder
	states        *claimstate.Table
	claimQueue    *loop.Loop[types.UID]
	metrics       Metrics

	memory memory
}

// Metrics are the provisioner's metrics that a Rebinder updates.
type Metrics struct {
	// Results is the counter that NewResultCounter returns.
	Results *prometheus.CounterVec
	// AttemptFailed counts a failed attempt, and marks the claim as failing.
	AttemptFailed func(*corev1.PersistentVolumeClaim, provisioning.FailureReason)
	// ForgetFailure removes that mark.
	ForgetFailure func(claim types.UID)
}

// New returns a Rebinder that adds claims to the given workqueue.
func New(
	parts *shared.Parts, waitingClaims WaitingClaims, states *claimstate.Table,
	claimQueue *loop.Loop[types.UID], metrics Metrics,
) *Rebinder {
	return &Rebinder{
		reader:        parts.Reader,
		pvAccess:      parts.PVAccess,
		waitingClaims: waitingClaims,
		events:        parts.Events,
		states:        states,
		claimQueue:    claimQueue,
		metrics:       metrics,
	}
}

// Watches reports whether the Rebinder still remembers the claim. Tests use it to detect leaks.
func (r *Rebinder) Watches(claim types.UID) bool { return r.memory.get(claim).name.Name != "" }

// These are the values of the label "result" of Metrics.Results.
const (
	resultRebound    = "rebound"
	resultPassedOver = "passed_over"
)

// NewResultCounter returns the counter for Metrics.Results.
func NewResultCounter() *prometheus.CounterVec {
	rebinds := prometheus.NewCounterVec(prometheus.CounterOpts{
		Subsystem: "controller",
		Name:      "persistentvolumeclaim_rebind_total",
		Help:      "PVCs that found a volume of an earlier PVC of their name, by whether they got it or it was passed over.",
	}, []string{"result"})
	rebinds.WithLabelValues(resultRebound) // This exports the series with the value 0.
	rebinds.WithLabelValues(resultPassedOver)
	return rebinds
}
