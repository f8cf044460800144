package topologyinformer

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	metadatafake "k8s.io/client-go/metadata/fake"
	"k8s.io/client-go/rest"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// A node that the caches do not have is read from the API server.
func TestSelectedNodeNotInTheCaches(t *testing.T) {
	t.Parallel()
	w := start(t,
		[]*metav1.PartialObjectMetadata{node("n1", "zone=a"), node("n2", "zone=b"), node("n3", "zone=c")},
		[]*storagev1.CSINode{csiNode("n1", "zone"), csiNode("n2", "zone"), csiNode("n4", "zone")})
	// late is there, but no event of it has come.
	hide := func(obj runtime.Object) clienttesting.ReactionFunc {
		return func(a clienttesting.Action) (bool, runtime.Object, error) {
			return a.(clienttesting.GetAction).GetName() == "late", obj, nil //nolint:forcetypeassert // it reacts to get
		}
	}
	w.client.PrependReactor("get", "csinodes", hide(csiNode("late", "zone")))
	w.meta.PrependReactor("get", "nodes", hide(node("late", "zone=d")))
	for name, tc := range map[string]struct {
		r        topology.Request
		want     string
		wantGone bool
	}{
		"neither":                             {r: topology.Request{SelectedNode: "no"}, wantGone: true},
		"no CSINode":                          {r: topology.Request{SelectedNode: "n3"}, wantGone: true},
		"no Node":                             {r: topology.Request{SelectedNode: "n4"}, wantGone: true},
		"a hint":                              {r: topology.Request{SelectedNode: "no", Hint: pairs("zone=x,rack=r")}, want: "{zone=x} {zone=a} {zone=b}"},
		"a hint, strict":                      {r: topology.Request{SelectedNode: "no", Strict: true, Hint: pairs("zone=x,rack=r")}, want: "{zone=x}"},
		"a hint for a Node that is gone":      {r: topology.Request{SelectedNode: "n4", Strict: true, Hint: pairs("zone=x")}, want: "{zone=x}"},
		"a hint of none of the driver's keys": {r: topology.Request{SelectedNode: "n4", Strict: true, Hint: pairs("rack=x")}, wantGone: true},
		"a hint is not needed":                {r: topology.Request{SelectedNode: "n1", Strict: true, Hint: pairs("zone=x")}, want: "{zone=a}"},
		"only late":                           {r: topology.Request{SelectedNode: "late"}, want: "{zone=d} {zone=a} {zone=b}"},
		"only late, strict":                   {r: topology.Request{SelectedNode: "late", Strict: true}, want: "{zone=d}"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got, err := w.Require(t.Context(), tc.r)
			if errors.Is(err, topology.ErrNodeGone) != tc.wantGone || (err != nil) != tc.wantGone {
				t.Fatalf("error %v, want ErrNodeGone: %v", err, tc.wantGone)
			}
			var preferred []topology.Segment
			for _, s := range got.GetPreferred() {
				preferred = append(preferred, topology.SegmentOf(s.GetSegments()))
			}
			if diff := cmp.Diff(tc.want, texts(preferred)); diff != "" {
				t.Errorf("preferred (-want +got):\n%s", diff)
			}
		})
	}
}

// If the API server fails, the error is not ErrNodeGone. A node in the caches needs no request.
func TestSelectedNodeWithoutServer(t *testing.T) {
	t.Parallel()
	w := start(t, []*metav1.PartialObjectMetadata{node("n1", "zone=a"), node("n2", "zone=b")}, []*storagev1.CSINode{csiNode("n1", "zone")})
	w.client.PrependReactor("get", "csinodes", func(clienttesting.Action) (bool, runtime.Object, error) {
		return true, nil, apierrors.NewServiceUnavailable("away")
	})
	if _, err := w.Require(t.Context(), topology.Request{SelectedNode: "n2"}); err == nil || errors.Is(err, topology.ErrNodeGone) || !apierrors.IsServiceUnavailable(err) {
		t.Errorf("error %v, want the server's", err)
	}
	before := gets(&w.client.Fake) + gets(&w.meta.Fake)
	if _, err := w.Require(t.Context(), topology.Request{SelectedNode: "n1"}); err != nil {
		t.Error(err)
	}
	if after := gets(&w.client.Fake) + gets(&w.meta.Fake); after != before {
		t.Errorf("%d requests for a node that is known", after-before)
	}
}

func TestRequireEndsWithItsContext(t *testing.T) {
	t.Parallel()
	stopped := errors.New("stopped")
	ctx, stop := context.WithCancelCause(t.Context())
	w := start(t, nil, nil)
	w.client.PrependReactor("get", "csinodes", func(clienttesting.Action) (bool, runtime.Object, error) {
		stop(stopped)
		return true, nil, ctx.Err()
	})
	if _, err := w.Require(ctx, topology.Request{SelectedNode: "n1"}); !errors.Is(err, stopped) || errors.Is(err, topology.ErrNodeGone) {
		t.Errorf("error %v, want %v", err, stopped)
	}
}

func TestRequireBeforeRun(t *testing.T) {
	t.Parallel()
	x, err := New(Config{Driver: driver, Client: start(t, nil, nil).client, Metadata: start(t, nil, nil).meta})
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range []topology.Request{{SelectedNode: "n1"}, {ClaimName: "c", Immediate: true}} {
		if _, err := x.Require(t.Context(), r); err == nil || errors.Is(err, topology.ErrNodeGone) {
			t.Errorf("before Run: error %v, want one that is tried again", err)
		}
	}
	if got, err := x.Require(t.Context(), topology.Request{ClaimName: "c"}); got != nil || err != nil {
		t.Errorf("no requirement wanted: %v, %v", got, err)
	}
	if _, err := New(Config{}); err == nil {
		t.Error("an empty Config is accepted")
	}
}

// A claim is retried while labels for a new key are read: its requirement would have only a part of the terms.
func TestRequireWhileLabelsAreRead(t *testing.T) {
	t.Parallel()
	x, nodes, csiNodes := fed(t, "zone")
	nodes.apply(node("n1", "zone=a,rack=r"))
	csiNodes.apply(csiNode("n1", "zone rack"))
	if _, err := x.Require(t.Context(), topology.Request{ClaimName: "c", Immediate: true}); err == nil || !strings.Contains(err.Error(), "being read") {
		t.Errorf("error %v, want one that says that labels are being read", err)
	}
	store{x.nodeStore(x.takeKeysToWatch())}.replace([]any{node("n1", "zone=a,rack=r")})
	if got, err := x.Require(t.Context(), topology.Request{ClaimName: "c", Immediate: true}); err != nil || len(got.GetRequisite()) != 1 {
		t.Errorf("requirement %v, %v", got, err)
	}
}

// A claim without a selected node needs the labels for all keys, one with a selected node only those for its keys.
func TestRequireWhileLabelsOfOtherNodesAreRead(t *testing.T) {
	t.Parallel()
	x, nodes, csiNodes := fed(t, "zone")
	nodes.replace([]any{node("n1", "zone=a"), node("n2", "zone=b,rack=r")})
	csiNodes.replace([]any{csiNode("n1", "zone"), csiNode("n2", "zone rack")})
	if _, err := x.Require(t.Context(), topology.Request{ClaimName: "c", Immediate: true}); err == nil || !strings.Contains(err.Error(), "being read") {
		t.Errorf("no selected node: error %v, want one that says that labels are being read", err)
	}
	got, err := x.Require(t.Context(), topology.Request{SelectedNode: "n1"})
	if err != nil || requisite(got) != "{zone=a} {zone=b}" {
		t.Errorf("a selected node: requisite %s, %v", requisite(got), err)
	}
}

// If the CSINode does not exist, the Node is not read.
func TestNodeWithoutCSINode(t *testing.T) {
	t.Parallel()
	w := start(t, []*metav1.PartialObjectMetadata{node("n1", "zone=a")}, []*storagev1.CSINode{csiNode("n1", "zone")})
	if _, err := w.Require(t.Context(), topology.Request{SelectedNode: "gone"}); !errors.Is(err, topology.ErrNodeGone) {
		t.Errorf("error %v, want ErrNodeGone", err)
	}
	if csiNodes, nodes := gets(&w.client.Fake), gets(&w.meta.Fake); csiNodes != 1 || nodes != 0 {
		t.Errorf("%d and %d reads, want one of the CSINode", csiNodes, nodes)
	}
}

// Run returns although a reflector waits for its back-off.
func TestRunEndsWhileTheServerIsAway(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var stopped time.Time
		server := fixture.Away("csinodes", func() { stopped = time.Now(); cancel() })
		client, err := kubernetes.NewForConfig(&rest.Config{Host: "http://away", Transport: server})
		if err != nil {
			t.Fatal(err)
		}
		x, err := New(Config{Driver: driver, Client: client, Metadata: metadatafake.NewSimpleMetadataClient(scheme(t))})
		if err != nil {
			t.Fatal(err)
		}
		x.Run(ctx)
		if took := time.Since(stopped); took > time.Second {
			t.Errorf("took %s to stop", took)
		}
		time.Sleep(time.Hour) // until what was left behind has noticed
	})
}

func TestCanRequireFollowsTheCaches(t *testing.T) {
	t.Parallel()
	w := start(t, []*metav1.PartialObjectMetadata{node("n1", "zone=a"), node("n2", "rack=r")}, []*storagev1.CSINode{csiNode("n2", "zone")})
	canRequire := func(node string) bool { return w.CanRequire(topology.Request{SelectedNode: node, Immediate: true}) }
	for _, selected := range []string{"", "n1", "n2", "unknown"} {
		if canRequire(selected) {
			t.Errorf("selected node %q: a requirement although no node has a topology", selected)
		}
	}
	w.addCSINode(t, csiNode("n1", "zone"))
	await.Until(t, "the registration counts", func() bool { return canRequire("n1") && canRequire("") })
	w.updateNode(t, node("n2", "zone=b"))
	await.Until(t, "the label counts", func() bool { return canRequire("n2") })
	if requests := gets(&w.client.Fake) + gets(&w.meta.Fake); requests != 0 {
		t.Errorf("%d requests, want none", requests)
	}
}
