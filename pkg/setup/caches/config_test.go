package caches

import (
	"reflect"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// The informers don't keep their configuration, so the wiring test of package app can't read it.
func TestEachInputReachesTheInformers(t *testing.T) {
	t.Parallel()
	clients := &cluster.Clients{Caches: &fake.Clientset{}, Grants: &struct{ cluster.GrantsClient }{}}
	sameClient := cmp.Options{
		cmp.Comparer(func(a, b kubernetes.Interface) bool { return a == b }),
		cmp.Comparer(func(a, b cluster.GrantsClient) bool { return a == b }),
	}

	// Resync keeps its default, the next test covers Handle, and the wiring test sees the effect of Scope.
	covered := sets.New("Resync", "Handle", "Scope")
	inputs := []string{"node", "elected", "attaches", "grants", "last applied", "no streaming"}
	for combination := range 1 << len(inputs) {
		on := map[string]bool{}
		for i, name := range inputs {
			on[name] = combination&(1<<i) != 0
		}

		clients.NoStreamingLists = on["no streaming"]
		o := &options.Options{}
		o.Node.Enabled = on["node"]
		o.Election.Enabled = on["elected"]
		settings := provisioning.Settings{Driver: ownDriver, InTree: "kubernetes.io/own", CrossNamespace: on["grants"]}
		settings.Capabilities.PublishUnpublish = on["attaches"]
		if on["last applied"] {
			settings.CreateMetadata.Annotations = volume.Keys{wellknown.AnnLastApplied}
		}

		want := cluster.InformersConfig{
			Client:              clients.Caches,
			Driver:              ownDriver,
			InTree:              "kubernetes.io/own",
			LastApplied:         on["last applied"],
			Attachments:         on["attaches"],
			OptionalAttachments: !on["node"],
			NoStandby:           !on["elected"],
			FromWatchCache:      on["node"],
			NoStreamingLists:    on["no streaming"],
		}
		if on["grants"] {
			want.Grants = clients.Grants
		}
		if diff := cmp.Diff(want, informersConfig(o, clients, settings, nil), sameClient); diff != "" {
			t.Fatalf("with %v (-want +got):\n%s", on, diff)
		}
		for field, value := range reflect.ValueOf(want).Fields() {
			if !value.IsZero() {
				covered.Insert(field.Name)
			}
		}
	}

	for field := range reflect.TypeFor[cluster.InformersConfig]().Fields() {
		if !covered.Has(field.Name) {
			t.Errorf("nothing sets %s. Set it in informersConfig, and state its source in this test", field.Name)
		}
	}
}

func TestInformersKnowOnlyTheHandlesOfTheirDriver(t *testing.T) {
	t.Parallel()
	settings := provisioning.Settings{Driver: ownDriver, InTree: "kubernetes.io/own"}
	handle := informersConfig(&options.Options{}, &cluster.Clients{}, settings, options.NewTranslator(klog.Logger{})).Handle
	if handle == nil {
		t.Fatal("the handles of in-tree PVs aren't translated")
	}
	for driver, want := range map[string]string{ownDriver: "disk", otherDriver: ""} {
		if got := handle(fixture.PV("pv").Driver(driver).Handle("disk").Obj()); got != want {
			t.Errorf("the handle for %s is %q, want %q", driver, got, want)
		}
	}
}

// explain must see the objects of all nodes, also when it has the flags of a node's sidecar.
func TestOnlyASidecarLimitsItsCachesToItsNode(t *testing.T) {
	t.Parallel()
	o := options.New(options.Environment{NodeName: "a"})
	o.Node.Enabled = true
	c, err := New(t.Context(), o, &cluster.Clients{Caches: fake.NewClientset()}, driver.Identity{Name: ownDriver})
	if err != nil {
		t.Fatal(err)
	}
	if c.Reader.Scope != nil {
		t.Error("the caches have only the objects of one node")
	}
}
