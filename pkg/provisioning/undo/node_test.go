package undo

import (
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// volumeOn returns a volume with a term for each argument, such as "zone=a node=b,c".
func volumeOn(terms ...string) *corev1.PersistentVolume {
	required := &corev1.NodeSelector{}
	for _, text := range terms {
		var term corev1.NodeSelectorTerm
		for label := range strings.FieldsSeq(text) {
			key, values, _ := strings.Cut(label, "=")
			r := corev1.NodeSelectorRequirement{Key: key, Operator: corev1.NodeSelectorOpIn, Values: strings.Split(values, ",")}
			term.MatchExpressions = append(term.MatchExpressions, r)
		}
		required.NodeSelectorTerms = append(required.NodeSelectorTerms, term)
	}

	pv := fixture.PV("v").Obj()
	pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: required}
	return pv
}

func TestLostNodes(t *testing.T) {
	t.Parallel()
	isGone := Among([]*corev1.Node{fixture.Node("here", map[string]string{"machine": "here", "zone": "here", "a.io/nodeid": "7"})})
	for name, tc := range map[string]struct {
		pv   *corev1.PersistentVolume
		want string
	}{
		"the hostname":                     {volumeOn("kubernetes.io/hostname=gone"), "gone"},
		"a driver's key":                   {volumeOn("zone=here topology.topolvm.io/node=gone"), "gone"},
		"a key that has other nodes' name": {volumeOn("machine=gone"), "gone"},
		"all replicas":                     {volumeOn("node=a", "node=b"), "a or b"},
		"one of two terms":                 {volumeOn("machine=gone", "machine=here"), ""},
		"one of two values":                {volumeOn("machine=gone,here"), ""},
		"an ID that is not the name":       {volumeOn("a.io/nodeid=7"), ""},
		"a node that lacks its label":      {volumeOn("node=here"), ""},
		"an empty zone":                    {volumeOn("zone=gone"), ""},
		"an empty pool":                    {volumeOn("a.io/nodepool=gone"), ""},
		"no affinity":                      {fixture.PV("v").Obj(), ""},
	} {
		if got := isGone.lostNodes(tc.pv); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

func TestCaution(t *testing.T) {
	t.Parallel()
	unreachable := func(all []*csi.Topology) bool { return all[0].GetSegments()["node"] != "here" }
	for label, want := range map[string]bool{"node=gone": true, "node=here": false, "rack=gone": false} {
		if got := Caution(volumeOn(label), unreachable); (got != "") != want {
			t.Errorf("%s: got %q", label, got)
		}
	}
}
