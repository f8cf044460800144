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
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/kit"
)

// BenchmarkIdleMinuteOfDelayedVolumes measures a minute in which 10,000 volumes wait for their delay. It is the worst
// one: it has two scrapes, and a resync, which is otherwise in one minute of 15.
func BenchmarkIdleMinuteOfDelayedVolumes(b *testing.B) {
	const volumes = 10_000
	check := func(err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}
	client, registry, recorder := newClient(), prometheus.NewRegistry(), record.NewFakeRecorder(2*volumes)
	for i := range volumes {
		name := fmt.Sprint("pv-", i)
		check(client.Tracker().Add(releasedAgo(released(name).Handle(name), 0)))
	}
	informers, err := cluster.NewInformers(cluster.InformersConfig{
		Client: client, Driver: driverName, NoStandby: true, Resync: 50 * time.Second,
	})
	check(err)
	go informers.Run(b.Context())
	check(informers.WaitForSync(b.Context()))
	setup := kit.Setup{
		Client: client, Cache: informers, Recorder: recorder, Registerer: registry, RetryStart: time.Second, RetryMax: time.Hour,
		Settings: provisioning.Settings{Driver: driverName, DeleteDelay: day},
	}
	w := &world{}
	c, err := New(Config{Parts: setup.Parts(), Informers: informers, Driver: w, Creations: w, Workers: 10})
	check(err)
	go func() { _ = c.Run(b.Context(), b.Context()) }() // without it, the wait below fails
	check(wait.PollUntilContextTimeout(b.Context(), 100*time.Millisecond, time.Minute, true, func(context.Context) (bool, error) {
		return len(recorder.Events) == volumes, nil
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
			time.Sleep(30 * time.Second)
			_, err := registry.Gather()
			check(err)
		}
	}
	b.ReportMetric(100*(cpu()-before).Seconds()/b.Elapsed().Seconds(), "%core")
	b.ReportMetric(float64(len(client.Actions())+len(recorder.Events)-volumes), "requests")
}
