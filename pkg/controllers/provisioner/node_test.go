package provisioner

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	snapfake "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned/fake"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// ample is a driver with capacity for every request.
type ample struct{}

func (ample) GetCapacity(context.Context, *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	return &csi.GetCapacityResponse{AvailableCapacity: 1 << 60}, nil
}

// full is a driver without capacity.
type full struct{}

func (full) GetCapacity(context.Context, *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	return &csi.GetCapacityResponse{}, nil
}

// onNode configures node deployment for the node "here", which takes claims at once.
func onNode(cfg *setup) {
	contention, err := nodedeployment.NewContention(nodedeployment.ContentionConfig{Random: func() float64 { return 0 }})
	if err != nil {
		panic(err)
	}
	local := &csi.Topology{Segments: map[string]string{"host": "here"}}
	cfg.Node = &kit.Node{Name: "here", Topology: local, Contention: contention, Driver: ample{}, ImmediateBinding: true}
}

// asked is a driver that records its GetCapacity requests.
type asked struct {
	of         nodedeployment.CapacityGetter
	parameters []map[string]string
}

func (a *asked) GetCapacity(ctx context.Context, req *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	a.parameters = append(a.parameters, req.GetParameters())
	return a.of.GetCapacity(ctx, req)
}

// GetCapacity gets the parameters of the StorageClass. Metadata of the claim is only in the CreateVolume request.
func TestGetCapacityWithoutClaimMetadata(t *testing.T) {
	capacity := &asked{of: ample{}}
	edit := func(cfg *setup) {
		onNode(cfg)
		cfg.Node.Driver = capacity
		cfg.Settings.CreateMetadata.Labels = volume.Keys{"team"}
	}
	inWorld(t, edit, func(t *testing.T, w *world) {
		w.put(fixture.Claim("c").UID("u").Class("fast").For(driverName).Label("team", "blue").Obj())
		w.pass(time.Minute)
		if diff := cmp.Diff([]map[string]string{{}}, capacity.parameters); diff != "" {
			t.Errorf("parameters of GetCapacity (-want +got):\n%s", diff)
		}
		calls := w.driver.createCalls()
		if len(calls) != 1 {
			t.Fatalf("%d calls of CreateVolume, want one", len(calls))
		}
		if diff := cmp.Diff(map[string]string{"csi.storage.k8s.io/pvc/labels/team": "blue"}, calls[0].req.GetParameters()); diff != "" {
			t.Errorf("parameters of CreateVolume (-want +got):\n%s", diff)
		}
	})
}

// A node without capacity reads neither the snapshot nor the VolumeAttributesClass for GetCapacity. It reads the snapshot and its
// content once, to know where they are.
func TestGetCapacityReadsNoSource(t *testing.T) {
	capacity := &asked{of: full{}}
	var snapshots *snapfake.Clientset
	edit := func(cfg *setup) {
		onNode(cfg)
		cfg.Node.Driver, snapshots = capacity, withSnapshot(cfg)
		cfg.VACEnabled = func() bool { return true }
	}
	inWorld(t, edit, func(t *testing.T, w *world) {
		var read atomic.Int32 // VolumeAttributesClasses
		w.api.failing(func(_, resource, _ string) error {
			if resource != "volumeattributesclasses" {
				return nil
			}
			read.Add(1)
			return errors.New("the class cannot be read")
		})
		w.put(fixture.Claim("c").UID("u").Class("fast").For(driverName).FromSnapshot("snap").AttributesClass("gold").Obj())
		w.pass(time.Minute)
		if len(capacity.parameters) < 2 {
			t.Errorf("asked for capacity %d times, want again and again", len(capacity.parameters))
		}
		if got := len(snapshots.Actions()) + int(read.Load()); got != 2 {
			t.Errorf("%d requests about snapshots and attributes, want 2", got)
		}
		if live := w.live("c"); live.Annotations[wellknown.AnnSelectedNode] != "" {
			t.Errorf("a full node took the claim: %v", live.Annotations)
		}
	})
}

// A node that may not set itself as the selected node records an event on the claim, and takes the claim when it may. The same applies to a claim
// that changes so often that every update conflicts.
func TestNodeWithoutPermissionToTakeClaim(t *testing.T) {
	t.Parallel()
	claims := schema.GroupResource{Resource: "persistentvolumeclaims"}
	for name, refusal := range map[string]error{
		"forbidden": apierrors.NewForbidden(claims, "c", errors.New("no right to update")),
		"conflict":  apierrors.NewConflict(claims, "c", errors.New("it has changed again")),
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, onNode, func(t *testing.T, w *world) {
				w.api.failing(func(verb, resource, _ string) error {
					if verb == "update" && resource == claims.Resource {
						return refusal
					}
					return nil
				})
				w.put(fixture.Claim("c").UID("u").Class("fast").For(driverName).Obj())
				w.pass(time.Minute)
				told := w.events.having("Warning ProvisioningFailed", `select node "here" for the PVC`, refusal.Error())
				if len(told) == 0 || len(told) != len(w.events.having()) {
					t.Errorf("events %q", w.events.having())
				}
				if n := len(w.driver.createCalls()); n != 0 {
					t.Errorf("%d calls for a claim that the node does not have", n)
				}
				w.api.failing(nil)
				w.pass(time.Hour)
				if got := w.live("c").Annotations[wellknown.AnnSelectedNode]; got != "here" || len(w.driver.createCalls()) != 1 {
					t.Errorf("selected node %q, %d calls, want here and one", got, len(w.driver.createCalls()))
				}
			})
		})
	}
}

func TestLosingAClaimToAnotherNodeCausesNoEvent(t *testing.T) {
	inWorld(t, onNode, func(t *testing.T, w *world) {
		w.api.distant.Store(true)
		w.claim("c")
		w.pass(450 * time.Millisecond) // The claim has been read, and its update is on the way.
		w.selectNode("there")
		w.pass(time.Minute)
		if updates := w.api.wrote("update persistentvolumeclaims"); updates != 1 || len(w.events.having()) > 0 {
			t.Errorf("%d updates and the events %q, want one conflict and no event", updates, w.events.having())
		}
	})
}

// A claim with a populator is taken by one node, like any other, and that node records one event that names the populator.
func TestNodeTakesPopulatorClaim(t *testing.T) {
	inWorld(t, onNode, func(t *testing.T, w *world) {
		w.put(fixture.Claim("c").UID("u").Class("fast").For(driverName).From("example.com", "Recipe", "r").Obj())
		w.pass(time.Minute)
		w.change("c", func(live *corev1.PersistentVolumeClaim) { live.Annotations["a"] = "b" })
		w.pass(time.Hour)
		if got := w.live("c").Annotations[wellknown.AnnSelectedNode]; got != "here" {
			t.Errorf("selected node %q, want here", got)
		}
		told := w.events.having()
		if len(told) != 1 || !strings.HasPrefix(told[0], "Normal Provisioning Assuming an external populator will provision the volume") {
			t.Errorf("events %q, want the one about a populator", told)
		}
		if n := len(w.driver.createCalls()); n != 0 {
			t.Errorf("%d calls for a populator's claim", n)
		}
	})
}

// A node takes no claim that is bound, being deleted or taken, even if its cache is outdated.
func TestNodeConfirmsBeforeTakingClaim(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(live *corev1.PersistentVolumeClaim){
		"it is bound":         func(live *corev1.PersistentVolumeClaim) { live.Spec.VolumeName = "another" },
		"it is being deleted": func(live *corev1.PersistentVolumeClaim) { live.DeletionTimestamp = &metav1.Time{Time: time.Now()} },
		"another node has it": func(live *corev1.PersistentVolumeClaim) { live.Annotations[wellknown.AnnSelectedNode] = "there" },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, onNode, func(t *testing.T, w *world) {
				// The cache shows the claim as it was before the change.
				claim := fixture.Claim("c").UID("u").Class("fast").For(driverName).Finalizer("example.com/held").Obj()
				changed := claim.DeepCopy()
				change(changed)
				w.api.lag(true)
				w.put(claim)
				w.api.putUnseen(changed)
				w.api.showNext()
				w.pass(time.Minute)
				if got := w.api.wrote("update persistentvolumeclaims"); got != 0 {
					t.Errorf("%d writes of the claim: %v", got, w.live("c").ObjectMeta)
				}
				if n := len(w.driver.createCalls()); n != 0 {
					t.Errorf("%d calls", n)
				}
			})
		})
	}
}

// Each instance gets the events of all claims. While its caches may be outdated, it reads only the claims of its node.
func TestClaimsOfOtherNodesAreNotRead(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		node  string
		reads bool
	}{
		"another node's": {node: "there"},
		"this node's":    {node: "here", reads: true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, onNode, func(t *testing.T, w *world) {
				w.api.setOld(true)
				var reads atomic.Int32
				w.api.failing(func(verb, resource, _ string) error {
					if verb == "get" && (resource == "persistentvolumeclaims" || resource == "persistentvolumes") {
						reads.Add(1)
					}
					return nil
				})
				w.put(fixture.Claim("c").UID("u").Class("fast").For(driverName).SelectedNode(tc.node).Obj())
				w.pass(time.Second)
				if got := reads.Load(); (got > 0) != tc.reads {
					t.Errorf("%d reads, want any: %t", got, tc.reads)
				}
			})
		})
	}
}

// Drivers with local volumes may use the same handle on several nodes. A PersistentVolume that is not accessible from this node does not
// prevent the deletion of a volume that is.
func TestHandlesOfOtherNodes(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		node string
		want int
	}{
		"of another node": {node: "there", want: 1},
		"of this node":    {node: "here", want: 0},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, onNode, func(t *testing.T, w *world) {
				other := fixture.PV("other").UID("other").Driver(driverName).Handle("handle-pv").Phase(corev1.VolumeBound).Obj()
				other.Spec.NodeAffinity = affinity(tc.node)
				pv := released().Obj()
				pv.Spec.NodeAffinity = affinity("here")
				w.put(other)
				w.put(pv)
				w.pass(time.Second)
				if got := len(w.driver.deleteCalls()); got != tc.want {
					t.Errorf("%d DeleteVolume calls, want %d", got, tc.want)
				}
			})
		})
	}
}

func affinity(host string) *corev1.VolumeNodeAffinity {
	term := corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{
		{Key: "host", Operator: corev1.NodeSelectorOpIn, Values: []string{host}},
	}}
	return &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{term}}}
}

// peers are the nodes with the driver. They are known after a number of calls.
type peers struct {
	nodes []string
	after int64
	asked atomic.Int64
}

func (p *peers) Ready() bool     { return p.asked.Add(1) > p.after }
func (p *peers) Nodes() []string { return p.nodes }

// withPeers configures node deployment for the node "here". If it is not the first node for a claim, it waits for 10 to 20 s.
func withPeers(p *peers) func(*setup) {
	return func(cfg *setup) {
		onNode(cfg)
		contention, err := nodedeployment.NewContention(nodedeployment.ContentionConfig{Base: 20 * time.Second, Max: time.Minute, Random: func() float64 { return 0 }})
		if err != nil {
			panic(err)
		}
		cfg.Node.Contention = contention
		if p != nil {
			cfg.Node.Peers = p
		}
	}
}

// uidAt returns a UID of a claim for which the node "here" has that place in the order of the nodes.
func uidAt(t *testing.T, place int, nodes []string) string {
	t.Helper()
	for c := 'a'; c <= 'z'; c++ {
		if nodedeployment.OrderOf(types.UID(c), "here", nodes).Place == place {
			return string(c)
		}
	}
	t.Fatalf("no claim for which the node is at place %d", place)
	return ""
}

// The first node takes a claim at once, and the second one a second later if the first did not. Without a known order, the delays
// are random.
func TestOrderOfNodes(t *testing.T) {
	t.Parallel()
	nodes := []string{"here", "there", "yonder"}
	first, second := uidAt(t, 0, nodes), uidAt(t, 1, nodes)
	allowed := []corev1.TopologySelectorTerm{{}}
	for name, tc := range map[string]struct {
		uid     string
		peers   *peers
		allowed []corev1.TopologySelectorTerm
		within  time.Duration // from before until then the claim is taken
		after   time.Duration
	}{
		"the first":                        {uid: first, peers: &peers{nodes: nodes}, within: 100 * time.Millisecond},
		"the first, known later":           {uid: first, peers: &peers{nodes: nodes, after: 20}, after: 900 * time.Millisecond, within: 1100 * time.Millisecond},
		"the second":                       {uid: second, peers: &peers{nodes: nodes}, after: 900 * time.Millisecond, within: 1100 * time.Millisecond},
		"the second, of two by now":        {uid: second, peers: &peers{nodes: []string{"here", "there"}}, within: 1100 * time.Millisecond},
		"nobody can be read":               {uid: first, peers: &peers{}, after: 19 * time.Second, within: 21 * time.Second},
		"this node is not among them":      {uid: first, peers: &peers{nodes: nodes[1:]}, after: 19 * time.Second, within: 21 * time.Second},
		"nobody is asked":                  {uid: first, after: 19 * time.Second, within: 21 * time.Second},
		"the class has allowed topologies": {uid: first, peers: &peers{nodes: nodes}, allowed: allowed, after: 19 * time.Second, within: 21 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, withPeers(tc.peers), func(t *testing.T, w *world) {
				class := fixture.Class("slow").UID("class-2").Provisioner(driverName).Obj()
				class.AllowedTopologies = tc.allowed
				w.put(class)
				w.put(fixture.Claim("c").UID(tc.uid).Class("slow").For(driverName).Obj())
				w.pass(tc.after)
				if node := w.live("c").Annotations[wellknown.AnnSelectedNode]; tc.after > 0 && node != "" {
					t.Fatalf("taken within %s", tc.after)
				}
				w.pass(tc.within - tc.after)
				if node := w.live("c").Annotations[wellknown.AnnSelectedNode]; node != "here" {
					t.Errorf("not taken within %s", tc.within)
				}
			})
		})
	}
}

// The first node refuses a claim. It then leaves the base delay to the others, also after one of them has refused, too.
func TestFullNodeLeavesClaimToOthers(t *testing.T) {
	t.Parallel()
	nodes := []string{"here", "there", "yonder"}
	exhausted := answer{code: codes.ResourceExhausted}
	for name, script := range map[string][]answer{
		"at the first call":      {exhausted},
		"with an open operation": {noAnswer, exhausted},
	} {
		t.Run(name, func(t *testing.T) {
			edit := func(cfg *setup) {
				withPeers(&peers{nodes: nodes})(cfg)
				cfg.Settings.Capabilities.Topology = true
			}
			inWorld(t, edit, func(t *testing.T, w *world) {
				selectedAfter := func(d time.Duration, want string) {
					t.Helper()
					w.pass(d)
					if got := w.live("c").Annotations[wellknown.AnnSelectedNode]; got != want {
						t.Fatalf("selected node %q after calls at %v, want %q", got, w.driver.at(), want)
					}
				}
				w.driver.answers(script...)
				w.put(fixture.Claim("c").UID(uidAt(t, 0, nodes)).Class("fast").For(driverName).Obj())
				selectedAfter(20*time.Second, "")
				w.change("c", func(c *corev1.PersistentVolumeClaim) { c.Annotations[wellknown.AnnSelectedNode] = "there" })
				selectedAfter(time.Minute, "there")
				w.change("c", func(c *corev1.PersistentVolumeClaim) { delete(c.Annotations, wellknown.AnnSelectedNode) })
				selectedAfter(20*time.Second, "")
				selectedAfter(2*time.Second, "here")
			})
		})
	}
}

// slowCapacity is a driver whose GetCapacity call returns after a minute or when it is canceled.
type slowCapacity struct{ calls atomic.Int32 }

func (r *slowCapacity) GetCapacity(ctx context.Context, _ *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	r.calls.Add(1)
	select {
	case <-time.After(time.Minute):
		return &csi.GetCapacityResponse{AvailableCapacity: 1 << 60}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// A stop cancels GetCapacity calls and leaves the claim to other nodes, although an unknown capacity otherwise counts as sufficient.
func TestStopCancelsGetCapacity(t *testing.T) {
	capacity := &slowCapacity{}
	edit := func(cfg *setup) {
		onNode(cfg)
		cfg.Node.Driver = capacity
	}
	inWorld(t, edit, func(t *testing.T, w *world) {
		w.put(fixture.Claim("c").UID("u").Class("fast").For(driverName).Obj())
		w.pass(time.Second)
		if took := w.term(30 * time.Second); took > 500*time.Millisecond || capacity.calls.Load() != 1 {
			t.Errorf("%d calls, the stop took %s, want one call that is cut", capacity.calls.Load(), took)
		}
		if selected := w.live("c").Annotations[wellknown.AnnSelectedNode]; selected != "" {
			t.Errorf("the claim was taken for node %q", selected)
		}
	})
}

// A node that fails to restore a snapshot of another node gives the claim back, unless nobody would take it then.
func TestNodeOutOfReachGivesClaimBack(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		script       []answer
		snapshotNode string
		noContention bool
		wantNode     string
	}{
		"after a final error":             {script: []answer{{code: codes.NotFound}}, snapshotNode: "there"},
		"after InvalidArgument":           {script: []answer{{code: codes.InvalidArgument}}, snapshotNode: "there"},
		"with an open operation":          {script: []answer{{code: codes.Aborted}, {code: codes.NotFound}}, snapshotNode: "there"},
		"not while the driver is busy":    {script: []answer{{code: codes.Aborted}}, snapshotNode: "there", wantNode: "here"},
		"not on the node of the source":   {script: []answer{{code: codes.NotFound}}, snapshotNode: "here", wantNode: "here"},
		"not if the nodes do not contend": {script: []answer{{code: codes.NotFound}}, snapshotNode: "there", noContention: true, wantNode: "here"},
	} {
		t.Run(name, func(t *testing.T) {
			edit := func(cfg *setup) {
				onNode(cfg)
				cfg.Node.ImmediateBinding = !tc.noContention
				snapshot := fixture.Snapshot("snap").UID("uid-of-snap").Ready("content", "1Gi").Obj()
				content := fixture.Content("content").Driver(driverName).For(snapshot).Handle("h").Obj()
				content.Labels = map[string]string{wellknown.LabelSnapshotNode: tc.snapshotNode}
				cfg.Snapshots = snapfake.NewSimpleClientset(snapshot, content) //nolint:staticcheck // the module has no other
			}
			inWorld(t, edit, func(t *testing.T, w *world) {
				w.driver.answers(tc.script...)
				w.put(restore("a").Obj())
				w.pass(nodedeployment.SourcePriority - time.Second)
				if tc.noContention {
					w.change("a", func(c *corev1.PersistentVolumeClaim) { c.Annotations[wellknown.AnnSelectedNode] = "here" })
				}
				// The second minute is that of the source's node again.
				w.pass(nodedeployment.SourcePriority)
				if got := volume.SelectedNode(w.live("a")); got != tc.wantNode || len(w.driver.createCalls()) < len(tc.script) {
					t.Fatalf("selected node %q after calls at %v, want %q", got, w.driver.at(), tc.wantNode)
				}
				w.pass(nodedeployment.SourcePriority)
				if w.pv("pvc-uid-of-a") == nil {
					t.Errorf("no volume after calls at %v", w.driver.at())
				}
			})
		})
	}
}

// onlySmall is a driver with much capacity and a small maximum volume size.
type onlySmall struct{}

func (onlySmall) GetCapacity(context.Context, *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	return &csi.GetCapacityResponse{AvailableCapacity: 1 << 60, MaximumVolumeSize: wrapperspb.Int64(512 << 20)}, nil
}

func TestWarningForAClaimThatDoesNotFit(t *testing.T) {
	t.Parallel()
	nodes := []string{"here", "there", "yonder"}
	for name, tc := range map[string]struct {
		known   []string
		place   int
		driver  nodedeployment.CapacityGetter
		takenBy string
		want    string // empty for no warning
	}{
		"the first node":         {known: nodes, driver: onlySmall{}, want: "requests 1Gi, but the driver's maximum volume size there is 512Mi"},
		"the second node":        {known: nodes, place: 1, driver: full{}, want: "requests 1Gi, but the driver's available capacity there is 0"},
		"the third node":         {known: nodes, place: 2, driver: full{}},
		"an unknown order":       {driver: full{}},
		"the last node has room": {known: nodes, driver: full{}, takenBy: "yonder"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(cfg *setup) {
				withPeers(&peers{nodes: tc.known})(cfg)
				cfg.Node.Driver = tc.driver
			}, func(t *testing.T, w *world) {
				w.put(fixture.Claim("c").UID(uidAt(t, tc.place, nodes)).Class("fast").For(driverName).Obj())
				w.pass(20 * time.Second)
				w.wantTold(0, "Warning")
				if tc.takenBy != "" {
					w.selectNode(tc.takenBy)
				}
				if tc.want == "" {
					w.pass(time.Hour)
					w.wantTold(0, "Warning")
					return
				}
				w.pass(40 * time.Second)
				w.wantTold(1, "Warning ProvisioningFailed", `node "here"`, tc.want)
				w.pass(50 * time.Minute) // Events expire after an hour.
				w.wantTold(3, "Warning")
			})
		})
	}
}
