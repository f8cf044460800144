package waits

import (
	"errors"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestConflicts(t *testing.T) {
	t.Parallel()
	// mount is a claim whose volume needs one of the values of a label. The times are seconds.
	type mount struct {
		key, values, class string
		claimAt, volumeAt  int64
	}
	rebound := mount{"zone", "a", "", 100, 1}
	nodes := []*corev1.Node{
		fixture.Node("1", map[string]string{"zone": "a", "host": "1"}), fixture.Node("2", map[string]string{"zone": "b", "host": "2"}),
	}
	for name, tc := range map[string]struct {
		logs mount
		// repairedAt is when the PV of logs was recreated, or zero.
		repairedAt int64
		nodesErr   error
		level      Level
		want       string
	}{
		"the same zone":                    {logs: mount{"zone", "a", "", 100, 101}},
		"a regional volume":                {logs: mount{"zone", "b a", "", 100, 101}},
		"a node of the zone":               {logs: mount{"host", "1", "", 100, 101}},
		"a node that is gone":              {logs: mount{"host", "3", "", 100, 101}},
		"nodes that cannot be read":        {logs: mount{"host", "2", "", 100, 101}, nodesErr: errors.New("refused")},
		"another zone":                     {logs: mount{"zone", "b", "", 100, 101}, level: Blocked, want: "If the new PVC logs is still empty"},
		"a node of another zone":           {logs: mount{"host", "2", "", 100, 101}, level: Transient, want: "Keep PVC data"},
		"a claim that was there before":    {logs: mount{"zone", "b", "", 50, 51}, level: Blocked, want: "Both may contain data"},
		"the same after a repair":          {logs: mount{"zone", "b", "", 50, 51}, repairedAt: 200, level: Blocked, want: "Both may contain data"},
		"two rebound claims":               {logs: mount{"zone", "b", "", 100, 2}, level: Blocked, want: "Both may contain data"},
		"an older claim that would rebind": {logs: mount{"zone", "b", "rebinds", 100, 2}, level: Blocked, want: "annotate its PersistentVolume"},
		"a new claim that would rebind":    {logs: mount{"zone", "b", "rebinds", 100, 101}, level: Blocked, want: "annotate PersistentVolume logs"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			claims := Claims{}
			f := Cluster{
				Claims:  Known(claims, nil),
				PVs:     map[string]*corev1.PersistentVolume{},
				Classes: locate.Classes{"rebinds": fixture.Class("rebinds").Annotation(wellknown.AnnRebind, "true").Obj()},
				Nodes:   func() ([]*corev1.Node, error) { return nodes, tc.nodesErr },
			}
			pod := &corev1.Pod{Namespace: "default"}
			for name, m := range map[string]mount{"data": rebound, "logs": tc.logs} {
				claim, pv := fixture.Claim(name).Bound(name).Obj(), fixture.PV(name).ProvisionedBy("d").Class(m.class).Obj()
				claim.CreationTimestamp, pv.CreationTimestamp = metav1.Unix(m.claimAt, 0), metav1.Unix(m.volumeAt, 0)
				pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
					MatchExpressions: []corev1.NodeSelectorRequirement{{Key: m.key, Operator: corev1.NodeSelectorOpIn, Values: strings.Fields(m.values)}},
				}}}}
				claims[types.NamespacedName{Namespace: pod.Namespace, Name: name}], f.PVs[name] = claim, pv
				pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{
					PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}})
			}
			if pv := f.PVs["logs"]; tc.repairedAt > 0 {
				pv.Annotations[wellknown.AnnFirstCreated] = pv.CreationTimestamp.Format(time.RFC3339)
				pv.CreationTimestamp = metav1.Unix(tc.repairedAt, 0)
			}
			got, err := f.findConflicts([]*corev1.Pod{pod})
			if !errors.Is(err, tc.nodesErr) || len(got) != min(len(tc.want), 1) {
				t.Fatalf("got %d conflicts and error %v", len(got), err)
			}
			if len(got) > 0 && (got[0].Level != tc.level || !strings.Contains(got[0].Cause, tc.want)) {
				t.Errorf("got %+v, want level %d and %q", got[0].Wait, tc.level, tc.want)
			}
		})
	}
}
