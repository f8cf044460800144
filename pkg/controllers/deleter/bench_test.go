//go:build unix

package deleter

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	apiruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// BenchmarkIdleMinuteOfDelayedVolumes measures a minute in which 10,000 volumes wait for their delay. It is the worst
// one: it has two scrapes, and a resync, which is otherwise in one minute of 15.
func BenchmarkIdleMinuteOfDelayedVolumes(b *testing.B) {
	const volumes = 10_000
	// Each volume gets an event about its delay, and each beyond the limit a warning that too many wait.
	const events = volumes + (volumes - deleteguard.MaxPolled)
	client := fakeapi.New()
	for i := range volumes {
		name := fmt.Sprint("pv-", i)
		pv := releasedAgo(released(name).Annotation(wellknown.AnnDeleteDelay, "24h"), 0)
		check(b, client.Tracker().Add(shield.Add(pv).AppliedTo(pv)))
	}
	setup, recorder := benchSetup(b, client), record.NewFakeRecorder(2*events)
	registry := prometheus.NewRegistry()
	setup.Recorder, setup.Registerer, setup.Settings.DeleteDelay = recorder, registry, day
	defer runUntil(b, setup, func() bool { return len(recorder.Events) == events })()
	client.ClearActions()
	runtime.GC()

	before := cpuTime(b)
	for b.Loop() {
		for range 2 {
			if !testing.Short() { // A short run only shows that the benchmark works.
				time.Sleep(30 * time.Second)
			}
			_, err := registry.Gather()
			check(b, err)
		}
	}
	b.ReportMetric(100*(cpuTime(b)-before).Seconds()/b.Elapsed().Seconds(), "%core")
	b.ReportMetric(float64(len(client.Actions())+len(recorder.Events)-events), "requests")
}

// BenchmarkOneHandle compares the CPU time of a start beside 500 and beside 5,000 volumes that have one handle, until the
// released ones are removed. Linear growth is a ratio of 10, and quadratic growth one of 100.
func BenchmarkOneHandle(b *testing.B) {
	small := 500
	if testing.Short() {
		small = 50
	}
	// The watch of the fake client panics when it is full.
	defer func(size int32) { watch.DefaultChanSize = size }(watch.DefaultChanSize)
	watch.DefaultChanSize = 20_000
	for _, tc := range []struct {
		name            string
		policy          corev1.PersistentVolumeReclaimPolicy
		percentReleased int
	}{{"static", retain, 2}, {"retained", retain, 50}, {"pile", corev1.PersistentVolumeReclaimDelete, 98}} {
		cpuFor := func(b *testing.B, volumes int) time.Duration {
			client, pile := fakeapi.New(), volumes*tc.percentReleased/100
			for i := range volumes {
				pv := inBucket(fmt.Sprint("pv-", i)).Obj()
				if i >= pile {
					pv.Status.Phase, pv.Spec.PersistentVolumeReclaimPolicy = corev1.VolumeBound, tc.policy
				}
				if deleteguard.Retains(pv) {
					pv.Finalizers = nil
				}
				check(b, client.Tracker().Add(pv))
			}
			setup, recorder := benchSetup(b, client), record.NewFakeRecorder(volumes)
			setup.Recorder = recorder
			runtime.GC()
			before := cpuTime(b)
			runUntil(b, setup, func() bool { return len(recorder.Events) == pile })()
			return cpuTime(b) - before
		}
		b.Run("volumes="+tc.name, func(b *testing.B) {
			var few, many time.Duration
			for b.Loop() {
				few, many = few+cpuFor(b, small), many+cpuFor(b, 10*small)
			}
			b.ReportMetric(many.Seconds()/float64(b.N), "cpu-sec")
			b.ReportMetric(many.Seconds()/few.Seconds(), "ratio")
		})
	}
}

// BenchmarkDelayedDeletions counts the lists of claims that 20 deletions after a delay cost, beside 5,000 claims.
func BenchmarkDelayedDeletions(b *testing.B) {
	const deletions, claims = 20, 5000
	var lists int
	for b.Loop() {
		client := fakeapi.New()
		for i := range claims {
			check(b, client.Tracker().Add(fixture.Claim(fmt.Sprint("other-", i)).Obj()))
		}
		for i := range deletions {
			check(b, client.Tracker().Add(releasedAgo(released(fmt.Sprint("pv-", i)), 2*day)))
		}
		setup := benchSetup(b, client)
		setup.Settings.DeleteDelay = day
		client.ClearActions()
		count := func(verb, resource string) int {
			return len(slices.DeleteFunc(client.Actions(), func(a clienttesting.Action) bool { return !a.Matches(verb, resource) }))
		}
		runUntil(b, setup, func() bool { return count("delete", "persistentvolumes") == deletions })()
		lists += count("list", "persistentvolumeclaims")
	}
	b.ReportMetric(float64(lists)/float64(b.N), "lists")
}

// BenchmarkDeletionBesideNFSVolumes measures the CPU time of a deletion in a cluster with 50,000 volumes in one export.
func BenchmarkDeletionBesideNFSVolumes(b *testing.B) {
	volumes := 50_000
	if testing.Short() {
		volumes = 500
	}
	inPhase := func(n int, phase corev1.PersistentVolumePhase) *corev1.PersistentVolume {
		uuid := fmt.Sprintf("01234567-89ab-cdef-0123-%012d", n)
		return inSubDir(provisioned(uuid).Phase(phase), fmt.Sprintf("team-%d/pvc-%s", n%500, uuid))
	}
	client := fakeapi.New()
	for n := range volumes {
		check(b, client.Tracker().Add(inPhase(n, corev1.VolumeBound)))
	}
	removed := make(chan struct{}, 1)
	client.PrependReactor("patch", "persistentvolumes", func(clienttesting.Action) (bool, apiruntime.Object, error) {
		removed <- struct{}{} // The only patch is that of the finalizer.
		return false, nil, nil
	})
	defer runUntil(b, benchSetup(b, client), func() bool { return true })()

	next := volumes
	deleteOne := func() {
		check(b, client.Tracker().Add(inPhase(next, corev1.VolumeReleased)))
		next++
		<-removed
	}
	deleteOne() // This ends only after the handlers have seen all other volumes.
	runtime.GC()
	before := cpuTime(b)
	for b.Loop() {
		deleteOne()
	}
	b.ReportMetric(float64((cpuTime(b)-before).Microseconds())/float64(b.N), "cpu-µs/op")
}

// benchSetup returns a setup whose caches are filled.
func benchSetup(b *testing.B, client *fakeapi.Server) kit.Setup {
	informers, err := cluster.NewInformers(cluster.InformersConfig{
		Client: client, Driver: driverName, NoStandby: true, Resync: 50 * time.Second,
	})
	check(b, err)
	go informers.Run(b.Context())
	check(b, informers.WaitForSync(b.Context()))
	return kit.Setup{
		Client: client, Cache: informers, Recorder: &record.FakeRecorder{}, RetryStart: time.Second, RetryMax: time.Hour,
		Settings: provisioning.Settings{
			Driver: driverName, VolumeNamePrefix: "pvc", VolumeNameUUIDLength: -1,
			Capabilities: provisioning.Capabilities{ControllerService: true, CreateDeleteVolume: true},
		},
	}
}

// runUntil starts a Controller, and returns when the condition holds.
func runUntil(b *testing.B, setup kit.Setup, done func() bool) (stop func()) {
	w := &world{}
	c, err := New(Config{Parts: setup.Parts(), Informers: setup.Cache.(Informers), Driver: w, Provisioner: w, Workers: 10})
	check(b, err)
	work := klog.NewContext(b.Context(), klog.Logger{})
	running, cancel := context.WithCancel(work)
	ended := make(chan error, 1)
	go func() { ended <- c.Run(running, work) }()
	check(b, wait.PollUntilContextTimeout(work, 10*time.Millisecond, 5*time.Minute, true, func(context.Context) (bool, error) {
		return done(), nil
	}))
	return func() {
		cancel()
		check(b, <-ended)
	}
}

func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	check(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func check(b *testing.B, err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}
