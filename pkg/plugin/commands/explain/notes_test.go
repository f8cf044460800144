package explain

import (
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/topologyinformer"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// sourceCache has the claim "source" and its PersistentVolume, which is in zone a.
type sourceCache struct {
	onlyClasses
	claim *corev1.PersistentVolumeClaim
	pv    *corev1.PersistentVolume
}

func newSourceCache() sourceCache {
	claim := fixture.Claim("source").UID("s").Class("fast").For(driverName).Bound("pv").Obj()
	pv := fixture.PV("pv").Driver(driverName).ProvisionedBy(driverName).Class("fast").BoundTo(claim).Phase(corev1.VolumeBound).Obj()
	pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
		MatchExpressions: []corev1.NodeSelectorRequirement{{Key: "zone", Operator: corev1.NodeSelectorOpIn, Values: []string{"a"}}},
	}}}}
	return sourceCache{claim: claim, pv: pv}
}

func (c sourceCache) Claim(_, name string) *corev1.PersistentVolumeClaim {
	if name != c.claim.Name {
		return nil
	}
	return c.claim
}

func (c sourceCache) PV(name string) *corev1.PersistentVolume {
	if name != c.pv.Name {
		return nil
	}
	return c.pv
}

// cloneOn returns an Explainer for a clone of the claim "source", whose selected node "n" is in that zone.
func cloneOn(t *testing.T, zone string) *Explainer {
	t.Helper()
	x, client := newExplainer(pendingClaim().FromClaim("source").SelectedNode("n"))
	cache := newSourceCache()
	if err := client.Tracker().Add(cache.pv); err != nil {
		t.Fatal(err)
	}
	x.Reader.Cache = cache
	x.Reader.Topologies = topologyinformer.NewFixed("n", &csi.Topology{Segments: map[string]string{"zone": zone}})
	x.Reader.Settings.Capabilities.Topology = true
	return x
}

func TestNoteOnThePlacementOfAClone(t *testing.T) {
	t.Parallel()
	for zone, outOfReach := range map[string]bool{"a": false, "b": true} {
		e := mustExplain(t, cloneOn(t, zone))
		told := strings.Join(e.shortNotes, " ")
		if e.Answer != AnswerCreate || !strings.Contains(told, "Placement: the data source PersistentVolumeClaim default/source is in {zone=a}") ||
			strings.Contains(told, `node "n" cannot reach`) != outOfReach {
			t.Errorf("a node in zone %s: %+v", zone, e.Explanation)
		}
	}
}

func TestNoteOnWhichNodeTriesFirst(t *testing.T) {
	t.Parallel()
	for zone, want := range map[string]string{"a": "tries before all others", "b": "tries only after that node"} {
		x := cloneOn(t, zone)
		x.Reader.Node = "n"
		e := &ClaimExplanation{Claim: pendingClaim().FromClaim("source").Obj()}
		if err := x.noteSourceLocation(t.Context(), e); err != nil || !strings.Contains(strings.Join(e.shortNotes, " "), want) {
			t.Errorf("a node in zone %s: notes %q, error %v, want %q", zone, e.shortNotes, err, want)
		}
	}
}

func TestNoteOnAMissingAttributesClass(t *testing.T) {
	t.Parallel()
	x, _ := newExplainer(pendingClaim().AttributesClass("gold"))
	x.Reader.Settings.Capabilities.Modify = true
	x.Reader.VACEnabled = func() bool { return true }
	e := mustExplain(t, x)
	if e.Status != StatusBlocked || !strings.Contains(e.Cause, "gold") ||
		!strings.Contains(strings.Join(e.shortNotes, " "), "when its VolumeAttributesClass appears") {
		t.Errorf("%+v", e.Explanation)
	}
}
