package sweep

import (
	"slices"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
)

const (
	// A source PVC or snapshot stays while it is copied for a waiting PVC, and no longer than it is needed.
	sourceReleased rule = "let a source go while it is copied"
	finalizerLeft  rule = "left a finalizer on a source"
)

// copyJob is the driver's work for a clone or a restore.
type copyJob struct {
	// claim is the PVC that gets the copy, and source the PVC or the snapshot that it comes from.
	claim, source types.UID
	// place is that of the source. It is empty for a snapshot.
	place     string
	isRunning bool
}

type copyFacts struct {
	copies []*copyJob
	// finalizerRemovals has the last one of each source.
	finalizerRemovals map[types.UID]finalizerRemoval
}

// finalizerRemoval has the version up to which its sender could know about PVCs, and that of its write.
type finalizerRemoval struct{ known, done int }

func newCopyFacts() copyFacts { return copyFacts{finalizerRemovals: map[types.UID]finalizerRemoval{}} }

// claimIn returns the UID of the PVC that a volume's name or handle is derived from.
func claimIn(name string) types.UID {
	_, uid, _ := strings.Cut(name, "pvc-")
	return types.UID(uid)
}

// beginCopy is called before the driver creates a volume. It fails if the source is no longer there.
func (w *world) beginCopy(request *csi.CreateVolumeRequest) error {
	source := request.VolumeContentSource
	if source == nil {
		return nil
	}

	job := &copyJob{claim: claimIn(request.Name), source: types.UID(source.GetSnapshot().GetSnapshotId()), isRunning: true}
	if source.GetVolume() != nil {
		job.place = source.GetVolume().VolumeId
		job.source = claimIn(job.place)
		if w.storage[job.place] == nil || w.deleting[job.place] > 0 {
			return errNoSource
		}
	}
	w.copies = append(w.copies, job)
	w.checkSourcesExist()
	return nil
}

// endCopy is called when any call for the volume succeeds.
func (w *world) endCopy(request *csi.CreateVolumeRequest) {
	for _, job := range w.copies {
		if job.claim == claimIn(request.Name) {
			job.isRunning = false
		}
	}
}

func (w *world) isBeingCopied(place string) bool {
	return slices.ContainsFunc(w.copies, func(job *copyJob) bool { return job.isRunning && job.place == place })
}

// canBeCopied reports whether the PVC's copy has begun, or its source is ready for one.
func (w *world) canBeCopied(c *pvc) bool {
	if slices.ContainsFunc(w.copies, func(job *copyJob) bool { return job.claim == c.UID }) {
		return true
	}
	if snapshot := snapshots.get(w, c.Spec.DataSource.Name); snapshot != nil {
		return snapshot.DeletionTimestamp == nil
	}
	source := pvcs.get(w, c.Spec.DataSource.Name)
	return source != nil && source.DeletionTimestamp == nil && source.Status.Phase == corev1.ClaimBound
}

func hasSourceFinalizer(object fakeapi.Object) bool {
	return slices.Contains(object.GetFinalizers(), wellknown.FinalizerCloneSource) ||
		slices.Contains(object.GetFinalizers(), wellknown.FinalizerSnapshotSource)
}

// sources returns all PVCs and snapshots.
func (w *world) sources() []fakeapi.Object {
	return slices.Concat(w.api.Objects(string(pvcs)), w.api.Objects(string(snapshots)))
}

func (w *world) noteSourceUpdate(p *process, r *fakeapi.Request) {
	object, err := r.Object()
	utilruntime.Must(err)
	if !hasSourceFinalizer(object) {
		w.finalizerRemovals[object.GetUID()] = finalizerRemoval{known: p.cachedPVCs()}
	}
}

// noteSource is called whenever a PVC or a snapshot is written or removed.
func (w *world) noteSource(source fakeapi.Object) {
	removal, wasSent := w.finalizerRemovals[source.GetUID()]
	if wasSent && removal.done == 0 && !hasSourceFinalizer(source) {
		removal.done = w.api.Version()
		w.finalizerRemovals[source.GetUID()] = removal
	}
	w.checkSourcesExist()
}

func (w *world) checkSourcesExist() {
	if job := w.copyWithoutSource(); job != nil {
		w.violate(sourceReleased, nil, string(job.source+" is copied for "+job.claim))
	}
}

// copyWithoutSource returns a running copy whose PVC is waiting, and whose source object is gone.
func (w *world) copyWithoutSource() *copyJob {
	for _, job := range w.copies {
		hasSource := slices.ContainsFunc(w.sources(), func(o fakeapi.Object) bool { return o.GetUID() == job.source })
		if job.isRunning && w.leftAt[job.claim] == 0 && !hasSource {
			return job
		}
	}
	return nil
}

func (w *world) checkSources() {
	// The sidecar's periodic searches may make up for a fault, but not for its own oversights.
	w.sleep(lag)
	if held := w.needlesslyHeldSource(); held != nil && w.result.Case.Fault == none {
		w.violate(finalizerLeft, nil, describe(held))
	}
	w.expectToEnd(finalizerLeft, w.needlesslyHeldSource)

	// A PVC that can't be served is retried, and holds its source.
	for _, c := range pvcs.all(w) {
		if isWaiting(c) {
			pvcs.remove(w, c.Name)
		}
	}
	w.expectToEnd(finalizerLeft, w.needlesslyHeldSource)
	w.sleep(settleTime)
	w.expectRest(time.Minute, 0)
}

// needlesslyHeldSource returns a source that has our finalizer although no PVC waits for it. A PVC
// keeps the finalizer until it is deleted.
func (w *world) needlesslyHeldSource() fakeapi.Object {
	for _, source := range w.sources() {
		_, isSnapshot := source.(*snapv1.VolumeSnapshot)
		isDue := isSnapshot || source.GetDeletionTimestamp() != nil
		isAwaited := slices.ContainsFunc(pvcs.all(w), func(c *pvc) bool {
			return isWaiting(c) && c.Spec.DataSource != nil && c.Spec.DataSource.Name == source.GetName()
		})
		if hasSourceFinalizer(source) && isDue && !isAwaited {
			return source
		}
	}
	return nil
}
