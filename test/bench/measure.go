package main

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// result contains the figures for one case. The cost of a volume includes its creation and deletion unless noted
// otherwise.
type result struct {
	Over    dimension `json:"over"`
	Size    int       `json:"size"`
	Volumes int       `json:"volumes"`

	VolumesPerSecond  float64 `json:"volumesPerSecond"`   // from the first claim until the last PersistentVolume
	DeletionsPerSec   float64 `json:"deletionsPerSecond"` // from the first deletion until the last PersistentVolume is gone
	SavedP50          float64 `json:"savedP50Milliseconds"`
	SavedP99          float64 `json:"savedP99Milliseconds"` // from sending the claim until its PersistentVolume is seen
	ReadySeconds      float64 `json:"readySeconds"`         // from the start until /readyz answers
	FirstVolume       float64 `json:"firstVolumeSeconds"`   // from the start until a new PersistentVolume; only beside own volumes
	StartCPU          float64 `json:"startCPUMilliseconds"`
	IdleCPU           float64 `json:"idleCPUMillisecondsAnHour"`   // extrapolated from the measured time; 0 if not measured
	CreateCPU         float64 `json:"createCPUMilliseconds"`       // per volume
	DeleteCPU         float64 `json:"deleteCPUMilliseconds"`       // per volume
	ControlPlaneCPU   float64 `json:"controlPlaneCPUMilliseconds"` // per volume: API server, etcd and kube-controller-manager
	SyncedBytes       int64   `json:"syncedBytes"`                 // resident memory after the caches have synced
	SyncedAnonymous   int64   `json:"syncedAnonymousBytes"`        // the part of SyncedBytes that is not mapped from the binary
	PeakBytes         int64   `json:"peakBytes"`
	EndBytes          int64   `json:"endBytes"`
	RequestsPerVolume float64 `json:"requestsPerVolume"` // without watches
	BytesPerVolume    float64 `json:"bytesPerVolume"`    // bodies in both directions, including watches
	Requests          []line  `json:"requests"`
}

// line contains the requests of one kind per volume.
type line struct {
	operation

	Requests float64 `json:"requests"`
	Sent     float64 `json:"sentBytes"`
	Received float64 `json:"receivedBytes"`
}

func claimName(i int) string { return fmt.Sprintf("claim-%d", i) }

// measure measures the idle program, and then the creation and deletion of n volumes.
func (s subject) measure(ctx context.Context, w *world, n int, idle time.Duration) (result, error) {
	r := result{Volumes: n}
	if err := r.start(ctx, s, w); err != nil {
		return result{}, err
	}
	// The sidecar returns memory a second after it is ready. That belongs to the start, although it may be idle until then.
	if err := sleep(ctx, time.Second); err != nil {
		return result{}, err
	}
	begin, err := s.quiet(ctx, w)
	if err != nil {
		return result{}, err
	}
	r.StartCPU = milliseconds(begin.cpu)
	if idle > 0 {
		if begin, err = r.rest(ctx, s, w, begin, idle); err != nil {
			return result{}, err
		}
	}
	if r.SyncedBytes, err = s.memory("VmRSS"); err != nil {
		return result{}, err
	}
	if r.SyncedAnonymous, err = s.memory("RssAnon"); err != nil {
		return result{}, err
	}
	watcher, err := watchVolumes(ctx, w.cluster.Client())
	if err != nil {
		return result{}, err
	}
	defer watcher.stop()
	if err := r.create(ctx, w, watcher); err != nil {
		return result{}, err
	}
	middle, err := s.quiet(ctx, w)
	if err != nil {
		return result{}, err
	}
	if err := r.remove(ctx, w, watcher); err != nil {
		return result{}, err
	}
	end, err := s.quiet(ctx, w)
	if err != nil {
		return result{}, err
	}
	r.CreateCPU, r.DeleteCPU = milliseconds(middle.cpu-begin.cpu)/float64(n), milliseconds(end.cpu-middle.cpu)/float64(n)
	r.ControlPlaneCPU = milliseconds(end.controlPlaneCPU-begin.controlPlaneCPU) / float64(n)
	r.countTraffic(since(begin.traffic, end.traffic))
	if r.PeakBytes, err = s.memory("VmHWM"); err != nil {
		return result{}, err
	}
	r.EndBytes, err = s.memory("VmRSS")
	return r, err
}

// start measures the program, which has just been started, until it works.
func (r *result) start(ctx context.Context, s subject, w *world) error {
	started := time.Now()
	if err := parallel(len(s), func(i int) error { return s[i].ready(ctx) }); err != nil {
		return err
	}
	r.ReadySeconds = time.Since(started).Seconds()
	if w.own == 0 { // In a small cluster one volume would distort the CPU time and the memory of the start.
		return nil
	}
	appeared, err := w.firstVolume(ctx, s[0])
	r.FirstVolume = appeared.Sub(started).Seconds()
	return err
}

// rest measures the idle program and returns its resource usage at the end.
func (r *result) rest(ctx context.Context, s subject, w *world, begin moment, idle time.Duration) (moment, error) {
	if err := sleep(ctx, idle); err != nil {
		return moment{}, err
	}
	cpu, err := s.cpu()
	if err != nil {
		return moment{}, err
	}
	r.IdleCPU = milliseconds(cpu-begin.cpu) * float64(time.Hour) / float64(idle)
	return s.quiet(ctx, w)
}

// create creates the claims and waits until all are bound.
func (r *result) create(ctx context.Context, w *world, watcher *watcher) error {
	sent := make([]time.Time, r.Volumes)
	claims := w.cluster.Client().CoreV1().PersistentVolumeClaims(namespace)
	begin := time.Now()
	err := parallel(r.Volumes, func(i int) error {
		sent[i] = time.Now()
		_, err := claims.Create(ctx, w.measuredClaim(i), metav1.CreateOptions{})
		return err
	})
	if err != nil {
		return err
	}
	if err := watcher.wait(ctx, func(v volumes) bool { return len(v.saved) == r.Volumes }); err != nil {
		return fmt.Errorf("wait for %d PersistentVolumes: %w", r.Volumes, err)
	}
	saved := watcher.now().saved
	took := make([]time.Duration, r.Volumes)
	last := begin
	for i := range took {
		at := saved[claimName(i)]
		took[i] = at.Sub(sent[i])
		if at.After(last) {
			last = at
		}
	}
	r.VolumesPerSecond = float64(r.Volumes) / last.Sub(begin).Seconds()
	r.SavedP50, r.SavedP99 = milliseconds(quantile(took, 0.5)), milliseconds(quantile(took, 0.99))
	if err := watcher.wait(ctx, func(v volumes) bool { return v.bound == r.Volumes }); err != nil {
		return fmt.Errorf("wait until %d PersistentVolumes are bound: %w", r.Volumes, err)
	}
	return nil
}

// remove deletes the claims and waits until all PersistentVolumes are gone.
func (r *result) remove(ctx context.Context, w *world, watcher *watcher) error {
	claims := w.cluster.Client().CoreV1().PersistentVolumeClaims(namespace)
	begin := time.Now()
	err := parallel(r.Volumes, func(i int) error { return claims.Delete(ctx, claimName(i), metav1.DeleteOptions{}) })
	if err != nil {
		return err
	}
	if err := watcher.wait(ctx, func(v volumes) bool { return len(v.saved) == 0 }); err != nil {
		return fmt.Errorf("wait until %d PersistentVolumes are gone: %w", r.Volumes, err)
	}
	r.DeletionsPerSec = float64(r.Volumes) / time.Since(begin).Seconds()
	return nil
}

func (r *result) countTraffic(traffic map[operation]amount) {
	n := float64(r.Volumes)
	for op, a := range traffic {
		r.Requests = append(r.Requests, line{
			operation: op, Requests: float64(a.Requests) / n, Sent: float64(a.Sent) / n, Received: float64(a.Received) / n,
		})
		if op.Verb != "watch" {
			r.RequestsPerVolume += float64(a.Requests) / n
		}
		r.BytesPerVolume += float64(a.Sent+a.Received) / n
	}
	slices.SortFunc(r.Requests, func(a, b line) int { return compareOperations(a.operation, b.operation) })
}

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// quantile returns the smallest value that is greater than or equal to the share q of all values, or 0 without values.
func quantile(values []time.Duration, q float64) time.Duration {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	rank := int(math.Ceil(q * float64(len(sorted))))
	return sorted[max(rank, 1)-1]
}
