package provisioner

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/record"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// BenchmarkCreate measures the provisioning of a claim, including the in-memory clients.
func BenchmarkCreate(b *testing.B) {
	api := newAPIServer()
	client := api.client(func() bool { return false })
	cfg := newSetup(api)
	cfg.Client = client
	cfg.Driver = &scripted{begin: time.Now(), volumes: map[string]bool{}}
	cfg.Operations.Leases = client.CoordinationV1().Leases(leaseNamespace)
	cfg.Operations.Identity = "process"
	withoutRecords(&cfg)
	cfg.Recorder = &record.FakeRecorder{}
	c, _, err := build(cfg, api)
	if err != nil {
		b.Fatal(err)
	}
	claim := fixture.Claim("c").UID("uid-of-c").Class("fast").For(driverName).Obj()
	api.startCaches(b, cfg)
	for _, object := range []metav1.Object{fixture.Class("fast").UID("class-1").Provisioner(driverName).Obj(), claim} {
		api.store(object)
	}
	api.lag(true) // the caches are not measured
	b.ReportAllocs()
	for b.Loop() {
		c.syncClaim(b.Context(), claim.UID)
		saved, ok := c.states.Get(claim.UID).(provisioning.Saved)
		if !ok {
			b.Fatal("no PersistentVolume")
		}
		c.states.Put(claim.UID, nil)
		api.vanish("persistentvolumes//" + saved.PV)
		api.behind = nil
		client.ClearActions()
	}
}
