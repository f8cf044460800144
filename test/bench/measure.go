package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The figures that the plot shows. The cost of a volume includes its creation and deletion.
const (
	createCPU    = "CPU per create, ms"
	deleteCPU    = "CPU per delete, ms"
	syncedMemory = "memory after sync, MiB"
	peakMemory   = "peak memory, MiB"
	requestCount = "requests per volume" // without watches
)

func claimName(i int) string { return fmt.Sprintf("claim-%d", i) }

// measureVolumes measures the start of the program, and then the creation and deletion of n volumes.
func (s *stage) measureVolumes(ctx context.Context, n int, idle time.Duration) error {
	begin, err := s.measureStart(ctx, idle)
	if err != nil {
		return err
	}
	if s.watcher, err = watchVolumes(ctx, s.cluster.Client()); err != nil {
		return err
	}
	defer s.watcher.stop()

	middle, err := s.createVolumes(ctx, n)
	if err != nil {
		return err
	}
	end, err := s.deleteVolumes(ctx, n)
	if err != nil {
		return err
	}

	s.note(createCPU, milliseconds(middle.cpu-begin.cpu)/float64(n))
	s.note(deleteCPU, milliseconds(end.cpu-middle.cpu)/float64(n))
	s.note("CPU of the control plane per volume, ms", milliseconds(end.controlPlaneCPU-begin.controlPlaneCPU)/float64(n))
	err = errors.Join(s.noteMemory(peakMemory, "VmHWM"), s.noteMemory("memory at the end, MiB", "VmRSS"))
	s.noteTraffic(since(begin.traffic, end.traffic), float64(n))
	return err
}

// measureStart measures the program, which has just been started, until it works and while it is idle.
func (s *stage) measureStart(ctx context.Context, idle time.Duration) (moment, error) {
	started := time.Now()
	if err := parallel(len(s.program), func(i int) error { return s.program[i].ready(ctx) }); err != nil {
		return moment{}, err
	}
	s.note("ready after, s", time.Since(started).Seconds())
	if s.own > 0 { // In a small cluster one volume would distort the CPU time and the memory of the start.
		appeared, err := s.firstVolume(ctx, s.program[0])
		if err != nil {
			return moment{}, err
		}
		s.note("first volume after, s", appeared.Sub(started).Seconds())
	}

	// The sidecar returns memory a second after it is ready. That belongs to the start, although it may be idle until then.
	if err := sleep(ctx, time.Second); err != nil {
		return moment{}, err
	}
	begin, err := s.program.quiet(ctx, s.world)
	s.note("CPU of the start, s", begin.cpu.Seconds())
	if err == nil && idle > 0 {
		begin, err = s.rest(ctx, begin, idle)
	}
	return begin, errors.Join(err, s.noteMemory(syncedMemory, "VmRSS"), s.noteMemory("of that not mapped from the binary, MiB", "RssAnon"))
}

// rest measures the idle program and returns its resource usage at the end.
func (s *stage) rest(ctx context.Context, begin moment, idle time.Duration) (moment, error) {
	if err := sleep(ctx, idle); err != nil {
		return moment{}, err
	}
	cpu, err := s.program.cpu()
	if err != nil {
		return moment{}, err
	}
	s.note("idle CPU per hour, s", (cpu-begin.cpu).Seconds()/idle.Hours())
	return s.program.quiet(ctx, s.world)
}

// createVolumes creates n claims, and returns the resource usage when all are bound.
func (s *stage) createVolumes(ctx context.Context, n int) (moment, error) {
	sent := make([]time.Time, n)
	claims := s.cluster.Client().CoreV1().PersistentVolumeClaims(namespace)
	begin := time.Now()
	if err := parallel(n, func(i int) error {
		sent[i] = time.Now()
		_, err := claims.Create(ctx, s.measuredClaim(i), metav1.CreateOptions{})
		return err
	}); err != nil {
		return moment{}, err
	}
	if err := s.watcher.wait(ctx, func(v volumes) bool { return v.bound == n }); err != nil {
		return moment{}, fmt.Errorf("wait until %d PersistentVolumes are bound: %w", n, err)
	}

	saved, took := s.watcher.now().saved, make([]time.Duration, n)
	for i := range took {
		took[i] = saved[claimName(i)].Sub(sent[i])
	}
	last := slices.MaxFunc(slices.Collect(maps.Values(saved)), time.Time.Compare)
	s.note("volumes created a second", float64(n)/last.Sub(begin).Seconds())
	s.note("time to the PV, p50, ms", milliseconds(quantile(took, 0.5)))
	s.note("time to the PV, p99, ms", milliseconds(quantile(took, 0.99)))
	return s.program.quiet(ctx, s.world)
}

// deleteVolumes deletes the claims, and returns the resource usage when all PersistentVolumes are gone.
func (s *stage) deleteVolumes(ctx context.Context, n int) (moment, error) {
	claims := s.cluster.Client().CoreV1().PersistentVolumeClaims(namespace)
	begin := time.Now()
	if err := parallel(n, func(i int) error { return claims.Delete(ctx, claimName(i), metav1.DeleteOptions{}) }); err != nil {
		return moment{}, err
	}
	if err := s.watcher.wait(ctx, func(v volumes) bool { return len(v.saved) == 0 }); err != nil {
		return moment{}, fmt.Errorf("wait until %d PersistentVolumes are gone: %w", n, err)
	}
	s.note("volumes deleted a second", float64(n)/time.Since(begin).Seconds())
	return s.program.quiet(ctx, s.world)
}

// noteTraffic notes the requests for each of n volumes, and the bytes of their bodies in both directions.
func (s *stage) noteTraffic(traffic map[operation]amount, n float64) {
	var requests, bytes int64
	for _, op := range slices.SortedFunc(maps.Keys(traffic), func(a, b operation) int {
		return cmp.Or(cmp.Compare(a.Resource, b.Resource), cmp.Compare(a.Verb, b.Verb))
	}) {
		a := traffic[op]
		bytes += a.Sent + a.Received
		if op.Verb != "watch" {
			requests += a.Requests
			s.note(op.Verb+" "+op.Resource+", requests", float64(a.Requests)/n)
		}
		s.note(op.Verb+" "+op.Resource+", kB", float64(a.Sent+a.Received)/1000/n)
	}
	s.note(requestCount, float64(requests)/n)
	s.note("kB per volume", float64(bytes)/1000/n)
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
