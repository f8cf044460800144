package provisioner

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	snapfake "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned/fake"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"
	gatewayv1beta1 "sigs.k8s.io/gateway-api/apis/v1beta1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// lateCluster lacks a topology, a ReferenceGrant and the contents of snapshots until it is ready.
type lateCluster struct {
	kit.UnknownNodes
	ready atomic.Bool
}

func (c *lateCluster) CanRequire(topology.Request) bool { return c.ready.Load() }

func (c *lateCluster) Require(context.Context, topology.Request) (*csi.TopologyRequirement, error) {
	if !c.ready.Load() {
		return nil, errors.New("the driver is not registered")
	}
	return &csi.TopologyRequirement{}, nil
}

func (c *lateCluster) grants(namespace string) ([]*gatewayv1beta1.ReferenceGrant, error) {
	if !c.ready.Load() {
		return nil, nil
	}
	return grantAbroad(namespace)
}

func (c *lateCluster) content(action clienttesting.Action) (bool, runtime.Object, error) {
	return !c.ready.Load(), nil, apierrors.NewNotFound(action.GetResource().GroupResource(), "content")
}

// withoutRetries makes the backoff longer than a test.
func withoutRetries(cfg *setup) { cfg.RetryStart, cfg.RetryMax = time.Hour, time.Hour }

func TestClaimIsWokenByItsCause(t *testing.T) {
	t.Parallel()
	setReady := func(w *world, ready bool) {
		w.changeSnapshot(func(s *snapv1.VolumeSnapshot) { s.Status.ReadyToUse = &ready })
	}
	for name, tc := range map[string]struct {
		edit          func(*setup, *lateCluster)
		begin, repair func(*world)
	}{
		"the topology": {
			edit:  func(cfg *setup, c *lateCluster) { cfg.Topologies, cfg.Settings.Capabilities.Topology = c, true },
			begin: func(w *world) { w.claim("c") },
		},
		"a snapshot": {
			edit:   func(cfg *setup, _ *lateCluster) { withSnapshot(cfg) },
			begin:  func(w *world) { setReady(w, false); w.put(restore("c").Obj()) },
			repair: func(w *world) { setReady(w, true) },
		},
		"the content of a snapshot": {
			edit: func(cfg *setup, c *lateCluster) {
				withSnapshot(cfg).PrependReactor("get", "volumesnapshotcontents", c.content)
			},
			begin: func(w *world) { w.put(restore("c").Obj()) },
		},
		"a ReferenceGrant": {
			edit: func(cfg *setup, c *lateCluster) {
				withSnapshot(cfg)
				cfg.Settings.CrossNamespace, cfg.Cache = true, cacheWithGrants{cfg.Cache, c.grants}
			},
			begin: func(w *world) { w.put(abroad().Obj()) },
		},
		"a source that does not exist": {
			begin:  func(w *world) { w.clone("c", "src") },
			repair: func(w *world) { w.origin("src") },
		},
		"a source that is not bound": {
			begin:  func(w *world) { w.put(fixture.Claim("src").UID("uid-of-src").Obj()); w.clone("c", "src") },
			repair: func(w *world) { w.origin("src") },
		},
	} {
		t.Run(name, func(t *testing.T) {
			late := &lateCluster{}
			edit := func(cfg *setup) {
				withoutRetries(cfg)
				if tc.edit != nil {
					tc.edit(cfg, late)
				}
			}
			inWorld(t, edit, func(t *testing.T, w *world) {
				tc.begin(w)
				w.pass(time.Minute)
				if failures := w.events.having("ProvisioningFailed"); len(failures) != 1 {
					t.Fatalf("failures %q, want one", failures)
				}
				late.ready.Store(true)
				if tc.repair != nil {
					tc.repair(w)
				}
				w.pass(4 * time.Second)
				if calls := len(w.driver.createCalls()); calls != 1 {
					t.Errorf("%d calls after the repair, want 1", calls)
				}
			})
		})
	}
}

// Where a poll cannot help, a claim causes neither attempts nor requests before its backoff ends.
func TestClaimWithoutCauseIsNotPolled(t *testing.T) {
	t.Parallel()
	for name, begin := range map[string]func(*world, *snapfake.Clientset){
		"smaller than its snapshot": func(w *world, _ *snapfake.Clientset) { w.put(restore("c").Size("1Mi").Obj()) },
		"smaller than its source": func(w *world, _ *snapfake.Clientset) {
			w.origin("src")
			w.put(restore("c").FromClaim("src").Size("1Mi").Obj())
		},
		"snapshots may not be read": func(w *world, client *snapfake.Clientset) {
			client.PrependReactor("get", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
				return true, nil, apierrors.NewForbidden(snapshots, "snap", nil)
			})
			w.put(restore("c").Obj())
		},
		"deleted while it waits": func(w *world, _ *snapfake.Clientset) {
			w.put(restore("c").FromSnapshot("missing").Obj())
			w.pass(time.Minute)
			w.remove(w.live("c"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			var client *snapfake.Clientset
			inWorld(t, func(cfg *setup) { withoutRetries(cfg); client = withSnapshot(cfg) }, func(t *testing.T, w *world) {
				begin(w, client)
				w.pass(time.Second)
				client.ClearActions()
				w.pass(time.Minute)
				if failures := w.events.having("ProvisioningFailed"); len(failures) != 1 || len(client.Actions()) != 0 {
					t.Errorf("failures %q and %d further requests, want one and none", failures, len(client.Actions()))
				}
			})
		})
	}
}

// The node of an open operation is replaced by one on which the driver registers later.
func TestOpenOperationIsWokenByItsCause(t *testing.T) {
	late := &lateCluster{}
	edit := func(cfg *setup) {
		withoutRetries(cfg)
		cfg.Topologies, cfg.Settings.Capabilities.Topology = late, true
	}
	inWorld(t, edit, func(t *testing.T, w *world) {
		late.ready.Store(true)
		w.driver.answers(away)
		w.put(fixture.Claim("c").UID("uid-of-c").Class("fast").For(driverName).SelectedNode("old").Obj())
		w.pass(time.Minute)
		late.ready.Store(false)
		w.change("c", func(c *corev1.PersistentVolumeClaim) { c.Annotations[wellknown.AnnSelectedNode] = "new" })
		w.pass(time.Minute)
		late.ready.Store(true)
		w.pass(time.Minute)
		w.calls(0, 121)
	})
}
