//go:build unix

package deleter

import (
	"context"
	"fmt"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/tools/record"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/kit"
)

// BenchmarkIdleMinuteOfDelayedVolumes measures a minute in which 10,000 volumes wait for their delay. It is the worst
// one: it has two scrapes, and a resync, which is otherwise in one minute of 15.
func BenchmarkIdleMinuteOfDelayedVolumes(b *testing.B) {
	const volumes = 10_000
	// Each volume gets an event about its delay, and each beyond the limit a warning that too many wait.
	const events = volumes + (volumes - guard.MaxPolled)
	check := func(err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}
	client, registry, recorder := fakeapi.New(), prometheus.NewRegistry(), record.NewFakeRecorder(2*events)
	for i := range volumes {
		name := fmt.Sprint("pv-", i)
		// It has the copy of its delay already, because thousands of patches overflow the watch of the fake client.
		pv := released(name).Handle(name).Annotation(wellknown.AnnDeleteDelay, "24h")
		check(client.Tracker().Add(releasedAgo(pv, 0)))
	}
	informers, err := cluster.NewInformers(cluster.InformersConfig{
		Client: client, Driver: driverName, NoStandby: true, Resync: 50 * time.Second,
	})
	check(err)
	go informers.Run(b.Context())
	check(informers.WaitForSync(b.Context()))
	setup := kit.Setup{
		Client: client, Cache: informers, Recorder: recorder, Registerer: registry, RetryStart: time.Second, RetryMax: time.Hour,
		Settings: provisioning.Settings{Driver: driverName, VolumeNamePrefix: "pvc", VolumeNameUUIDLength: -1, DeleteDelay: day},
	}
	w := &world{}
	c, err := New(Config{Parts: setup.Parts(), Informers: informers, Driver: w, Creations: w, Workers: 10})
	check(err)
	go func() { _ = c.Run(b.Context(), b.Context()) }() // without it, the wait below fails
	check(wait.PollUntilContextTimeout(b.Context(), 100*time.Millisecond, time.Minute, true, func(context.Context) (bool, error) {
		return len(recorder.Events) == events, nil
	}))
	client.ClearActions()
	runtime.GC()

	cpu := func() time.Duration {
		var usage syscall.Rusage
		check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
		return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	before := cpu()
	for b.Loop() {
		for range 2 {
			if !testing.Short() { // A short run only shows that the benchmark works.
				time.Sleep(30 * time.Second)
			}
			_, err := registry.Gather()
			check(err)
		}
	}
	b.ReportMetric(100*(cpu()-before).Seconds()/b.Elapsed().Seconds(), "%core")
	b.ReportMetric(float64(len(client.Actions())+len(recorder.Events)-events), "requests")
}
