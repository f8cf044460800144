package topologyinformer

import (
	"errors"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metadatafake "k8s.io/client-go/metadata/fake"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// at returns the affinity of a volume in these segments.
func at(segments ...string) *corev1.VolumeNodeAffinity {
	var accessible []*csi.Topology
	for _, text := range segments {
		accessible = append(accessible, one(text).CSI())
	}
	return topology.Affinity(accessible)
}

func allowedBy(key string, values ...string) []corev1.TopologySelectorTerm {
	return []corev1.TopologySelectorTerm{{MatchLabelExpressions: []corev1.TopologySelectorLabelRequirement{{Key: key, Values: values}}}}
}

// wantRequirement checks "requisite / preferred", or a part of the error.
func wantRequirement(t *testing.T, x *Index, r topology.Request, want string) {
	t.Helper()
	got, err := x.Require(t.Context(), r)
	if part, fails := strings.CutPrefix(want, "error: "); fails || err != nil {
		if !fails || err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("error %v, want %q", err, want)
		}
		return
	}
	list := func(terms []*csi.Topology) string {
		var segments []topology.Segment
		for _, term := range terms {
			segments = append(segments, topology.SegmentOf(term.GetSegments()))
		}
		return texts(segments)
	}
	if text := list(got.GetRequisite()) + " / " + list(got.GetPreferred()); text != want {
		t.Errorf("got %q, want %q", text, want)
	}
}

// The driver has the key zone. Nodes have the labels std and host too.
func TestRequestsWithOtherLabels(t *testing.T) {
	t.Parallel()
	const all = "{zone=a} {zone=b} {zone=c} / "
	w := start(t,
		[]*metav1.PartialObjectMetadata{node("n1", "zone=a,std=A,host=1"), node("n2", "zone=b,std=B,host=2"), node("n3", "zone=c,std=C,host=3")},
		[]*storagev1.CSINode{csiNode("n1", "zone"), csiNode("n2", "zone"), csiNode("n3", "zone")})
	clone := func(r topology.Request) topology.Request {
		r.ClaimName, r.Immediate = "data-web-0", true // without a source it prefers a
		return r
	}
	keep := func(r topology.Request) topology.Request {
		r.KeepNodeTopology, r.AllowedTopologies = true, allowedBy("std", "B", "C")
		return r
	}
	for name, tc := range map[string]struct {
		r    topology.Request
		want string
	}{
		"a clone":                    {clone(topology.Request{Near: at("zone=c")}), all + "{zone=c} {zone=a} {zone=b}"},
		"of a regional volume":       {clone(topology.Request{Near: at("zone=c", "zone=b")}), all + "{zone=b} {zone=c} {zone=a}"},
		"of one with other keys":     {clone(topology.Request{Near: at("std=B")}), all + "{zone=b} {zone=a} {zone=c}"},
		"of one with more keys":      {clone(topology.Request{Near: at("zone=c,host=3")}), all + "{zone=c} {zone=a} {zone=b}"},
		"of one that none reaches":   {clone(topology.Request{Near: at("zone=moon")}), all + "{zone=a} {zone=b} {zone=c}"},
		"of one outside the class":   {clone(topology.Request{Near: at("zone=c"), AllowedTopologies: allowedBy("zone", "a")}), "{zone=a} / {zone=a}"},
		"without a requirement":      {topology.Request{Near: at("zone=c")}, " / "},
		"with a selected node":       {clone(topology.Request{Near: at("zone=c"), SelectedNode: "n2"}), all + "{zone=b} {zone=c} {zone=a}"},
		"a reduced record of one":    {clone(topology.Request{Hint: pairs("zone=c")}), all + "{zone=c} {zone=a} {zone=b}"},
		"allowed by a label":         {keep(topology.Request{SelectedNode: "n3"}), "{zone=b} {zone=c} / {zone=c} {zone=b}"},
		"allowed by a label, strict": {keep(topology.Request{SelectedNode: "n3", Strict: true}), "{zone=c} / {zone=c}"},
		"not allowed":                {keep(topology.Request{SelectedNode: "n1"}), `error: labels {std=A} of the selected node "n1"`},
		"not allowed, strict":        {keep(topology.Request{SelectedNode: "n1", Strict: true}), "error: std in (B,C)"},
		"a node that is gone":        {keep(topology.Request{SelectedNode: "no", Hint: pairs("zone=x,std=B")}), "{zone=b} {zone=c} {zone=x} / {zone=x} {zone=b} {zone=c}"},
		"without the flag":           {topology.Request{SelectedNode: "n3", AllowedTopologies: allowedBy("std", "C")}, "error: --keep-node-topology"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wantRequirement(t, w.Index, tc.r, tc.want)
		})
	}
}

// The source is on one node, whose zone has other racks too.
func TestClonePrefersTheRackOfItsSourceToTheZone(t *testing.T) {
	t.Parallel()
	w := start(t,
		[]*metav1.PartialObjectMetadata{node("n1", "zone=a,host=1"), node("n2", "zone=b,rack=k,host=2")},
		[]*storagev1.CSINode{csiNode("n1", "zone"), csiNode("n2", "zone rack")})
	for _, claim := range []string{"data-web-0", "data-web-1", "data-web-2"} { // Each rotates the terms differently.
		wantRequirement(t, w.Index, topology.Request{ClaimName: claim, Immediate: true, Near: at("host=2")},
			"{zone=a} {zone=b} {rack=k,zone=b} / {rack=k,zone=b} {zone=b} {zone=a}")
	}
}

func TestOwnLabelsAreReadOnlyIfNeeded(t *testing.T) {
	t.Parallel()
	client := metadatafake.NewSimpleMetadataClient(scheme(t), node("n1", "zone=other,std=A"))
	x := NewFixed("n1", one("zone=a").CSI()).ReadLabelsWith(client)
	for _, tc := range []struct {
		volume  string
		reaches bool
		gets    int
	}{{"zone=a", true, 0}, {"zone=b", false, 0}, {"std=A,zone=a", true, 1}} {
		if got, err := x.Reaches(t.Context(), "n1", at(tc.volume)); err != nil || got != tc.reaches || gets(&client.Fake) != tc.gets {
			t.Errorf("%+v: got %v, %v after %d requests", tc, got, err, gets(&client.Fake))
		}
	}
	r := topology.Request{SelectedNode: "n1", KeepNodeTopology: true, AllowedTopologies: allowedBy("std", "A")}
	wantRequirement(t, x, r, "{zone=a} / {zone=a}")

	unread := NewFixed("n1", one("zone=a").CSI()).ReadLabelsWith(metadatafake.NewSimpleMetadataClient(scheme(t)))
	if _, err := unread.Require(t.Context(), r); !errors.Is(err, topology.ErrLabelsUnread) {
		t.Errorf("error %v without the Node", err)
	}
}

func TestOptionalTopology(t *testing.T) {
	t.Parallel()
	nodes := []*metav1.PartialObjectMetadata{node("n1", "zone=a"), node("n2", "zone=b")}
	keyless := start(t, nodes, []*storagev1.CSINode{csiNode("n1", ""), csiNode("n2", "-")}).Index
	absent := start(t, nodes, []*storagev1.CSINode{csiNode("n1", "-")}).Index
	mixed := start(t, nodes, []*storagev1.CSINode{csiNode("n1", ""), csiNode("n2", "zone")}).Index
	for name, tc := range map[string]struct {
		x    *Index
		r    topology.Request
		want string
	}{
		"immediate":                  {keyless, topology.Request{Immediate: true, Optional: true}, " / "},
		"selected":                   {keyless, topology.Request{SelectedNode: "n1", Optional: true}, " / "},
		"in node deployment":         {NewFixed("n1", nil), topology.Request{SelectedNode: "n1", Strict: true, Optional: true}, " / "},
		"immediate without the flag": {keyless, topology.Request{Immediate: true}, "error: set --topology-optional"},
		"selected without the flag":  {keyless, topology.Request{SelectedNode: "n1"}, "error: set --topology-optional"},
		"allowedTopologies":          {keyless, topology.Request{SelectedNode: "n1", Optional: true, AllowedTopologies: allowedBy("zone", "a")}, "error: allowedTopologies"},
		"not on the selected node":   {keyless, topology.Request{SelectedNode: "n2", Optional: true}, "error: not registered there"},
		"not on any node":            {absent, topology.Request{Immediate: true, Optional: true}, "error: check that its node plugin is running"},
		"keys on another node":       {mixed, topology.Request{Immediate: true, Optional: true}, "{zone=b} / {zone=b}"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wantRequirement(t, tc.x, tc.r, tc.want)
		})
	}
}
