package options

import (
	"cmp"
	"time"

	"github.com/spf13/pflag"

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
)

// Work holds the flags for CSI timeouts, retries and workers. app.WorkOptions documents the fields.
type Work struct {
	Timeout             time.Duration
	Timeouts            driver.Timeouts
	RetryStart          time.Duration
	RetryMax            time.Duration
	Workers             int
	CreateWorkers       int
	DeleteWorkers       int
	MaxCreatesPerSource int
	CloneWorkers        int
	SnapshotSweep       time.Duration
	OperationLeases     bool
	DrainTimeout        time.Duration
}

func (*Work) title() string { return "Timing and concurrency" }

func (w *Work) addFlags(fs *pflag.FlagSet) {
	fs.DurationVar(&w.Timeout, "timeout", 10*time.Second, "Timeout for each CSI call.")
	fs.DurationVar(&w.Timeouts.Create, "create-timeout", 0,
		"Timeout for CreateVolume without a content source. 0 means --timeout.")
	fs.DurationVar(&w.Timeouts.Restore, "restore-timeout", 0,
		"Timeout for CreateVolume from a snapshot. 0 means --timeout.")
	fs.DurationVar(&w.Timeouts.Clone, "clone-timeout", 0, "Timeout for CreateVolume for a clone. 0 means --timeout.")
	fs.DurationVar(&w.Timeouts.Delete, "delete-timeout", 0, "Timeout for DeleteVolume. 0 means --timeout.")
	fs.DurationVar(&w.RetryStart, "retry-interval-start", backoff.DefaultStart,
		"Initial backoff after a failure. It doubles with each consecutive failure.")
	fs.DurationVar(&w.RetryMax, "retry-interval-max", backoff.DefaultMax, "Maximum backoff after a failure.")

	countVar(fs, &w.Workers, "worker-threads", 100,
		"Concurrent workers for PVCs and, separately, for PersistentVolumes. 0 disables both.")
	countVar(fs, &w.CreateWorkers, "create-threads", 0, "Concurrent workers for PVCs. 0 means --worker-threads.")
	countVar(fs, &w.DeleteWorkers, "delete-threads", 0,
		"Concurrent workers for PersistentVolumes. 0 means --worker-threads.")
	countVar(fs, &w.MaxCreatesPerSource, "max-creates-per-source", 0,
		"Maximum number of volumes that are created concurrently from one snapshot, or as clones of one PVC. Additional PVCs wait. 0 means no limit.")
	countVar(fs, &w.CloneWorkers, "cloning-protection-threads", 1,
		"Concurrent workers that remove finalizers from the sources of clones. 0 disables them.")

	fs.DurationVar(&w.SnapshotSweep, "snapshot-orphan-sweep-interval", 5*time.Minute,
		"Interval between sweeps for orphaned finalizers on VolumeSnapshots that were used for restores. 0 or less disables the sweep.")
	fs.BoolVar(&w.OperationLeases, "operation-leases", true,
		"Record each CreateVolume operation in a Lease before the driver is called, so that a later process can finish it after a crash. "+
			"If false, nothing is recorded, but operations that earlier processes recorded are still finished.")
	fs.DurationVar(&w.DrainTimeout, "shutdown-drain-timeout", 20*time.Second,
		"How long to wait at shutdown for running CSI calls to finish and their PersistentVolumes to be saved. "+
			"Keep it below the pod's terminationGracePeriodSeconds.")
}

func (w *Work) validate(_ Environment, f *Findings) {
	f.Positive("timeout", w.Timeout)
	f.notNegative("create-timeout", w.Timeouts.Create)
	f.notNegative("restore-timeout", w.Timeouts.Restore)
	f.notNegative("clone-timeout", w.Timeouts.Clone)
	f.notNegative("delete-timeout", w.Timeouts.Delete)
	f.notNegative("shutdown-drain-timeout", w.DrainTimeout)
	f.Positive("retry-interval-start", w.RetryStart)
	f.Positive("retry-interval-max", w.RetryMax)
	f.warnIf(w.MissingWorkers() != "", "%s", w.MissingWorkers())
	f.warnIf(w.CloneWorkers == 0, "--cloning-protection-threads=0: the finalizers on sources of clones are never removed")
}

// MissingWorkers returns a warning if PVCs or PersistentVolumes have no workers, and "" otherwise.
// The sidecar starts anyway, as external-provisioner does.
func (w *Work) MissingWorkers() string {
	noCreates := w.Creating() == 0
	noDeletes := w.Deleting() == 0
	switch {
	case noCreates && noDeletes:
		return "--worker-threads=0: no PVC is provisioned and no PersistentVolume deleted"
	case noCreates:
		return "--worker-threads=0 without --create-threads: no PVC is provisioned"
	case noDeletes:
		return "--worker-threads=0 without --delete-threads: no PersistentVolume is deleted"
	}
	return ""
}

// Creating returns the number of workers for PVCs.
func (w *Work) Creating() int { return cmp.Or(w.CreateWorkers, w.Workers) }

// Deleting returns the number of workers for PersistentVolumes.
func (w *Work) Deleting() int { return cmp.Or(w.DeleteWorkers, w.Workers) }
