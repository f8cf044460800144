package nodelabel

import (
	"encoding/json"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

const driver = "local.example.com"

func labelerOf(node string) *Labeler {
	return &Labeler{Driver: driver, Node: node, ManagedBy: "external-provisioner-" + node}
}

// term returns a term of a node affinity with one expression.
func term(operator corev1.NodeSelectorOperator, values ...string) corev1.NodeSelectorTerm {
	return corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{{Key: "host", Operator: operator, Values: values}}}
}

func on(nodes ...string) corev1.NodeSelectorTerm { return term(corev1.NodeSelectorOpIn, nodes...) }

// pvOf returns a PV that the sidecar of the node has provisioned.
func pvOf(name, node string, terms ...corev1.NodeSelectorTerm) *corev1.PersistentVolume {
	pv := fixture.PV(name).Driver(driver).Obj()
	pv.Spec.CSI.VolumeAttributes = map[string]string{wellknown.AttributeIdentity: "1-2-" + driver + "-" + node}
	if terms != nil {
		pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: terms}}
	}
	return pv
}

// The groups in the file are the low bytes of what zlib's crc32 returns for these names.
func TestStoredLabels(t *testing.T) {
	t.Parallel()
	byNode := map[string]map[string]string{}
	for _, node := range []string{"node-1", "node-21", "ip-10-0-12-34.eu-west-1.compute.internal"} {
		byNode[node] = labelerOf(node).Labeled(pvOf("pv", node, on(node))).Labels
	}
	text, err := json.MarshalIndent(byNode, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	golden.Compare(t, "testdata/labels.json", string(text)+"\n")
}

func TestWhichPVsAreHiddenFromOtherNodes(t *testing.T) {
	t.Parallel()
	inZone := on("a")
	inZone.MatchExpressions = append(inZone.MatchExpressions, on("zone").MatchExpressions...)
	inTree := pvOf("pv", "a", on("a"))
	inTree.Spec.CSI = nil

	for name, tc := range map[string]struct {
		pv       *corev1.PersistentVolume
		isHidden bool
	}{
		"on its node":             {pvOf("pv", "a", on("a")), true},
		"on its node in a zone":   {pvOf("pv", "a", inZone, on("a")), true},
		"copied from elsewhere":   {pv: pvOf("pv", "b", on("a"))},
		"moved elsewhere":         {pv: pvOf("pv", "a", on("b"))},
		"without an affinity":     {pv: pvOf("pv", "a")},
		"without a term":          {pv: pvOf("pv", "a", []corev1.NodeSelectorTerm{}...)},
		"with a second term":      {pv: pvOf("pv", "a", on("a"), on("b"))},
		"with a second value":     {pv: pvOf("pv", "a", on("a", "b"))},
		"anywhere else":           {pv: pvOf("pv", "a", term(corev1.NodeSelectorOpNotIn, "a"))},
		"with an in-tree source":  {pv: inTree},
		"on a node with a suffix": {pv: pvOf("pv", "a-2", on("a"))},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tc.pv.Labels = map[string]string{"app": "copied"}
			got := labels.Set(labelerOf("a").Labeled(tc.pv).Labels)
			if len(tc.pv.Labels) != 1 || got["app"] != "copied" || got[wellknown.LabelManagedBy] != "external-provisioner-a" {
				t.Errorf("the copy has the labels %v, and the original %v", got, tc.pv.Labels)
			}
			for node, want := range map[string]bool{"a": true, "b": !tc.isHidden} {
				selector, err := labels.Parse(Selector(node))
				if err != nil {
					t.Fatal(err)
				}
				if selector.Matches(got) != want {
					t.Errorf("node %s sees the labels %v: %t, want %t", node, got, !want, want)
				}
			}
		})
	}
}
