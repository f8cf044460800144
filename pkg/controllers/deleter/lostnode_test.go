package deleter

import (
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// noNodes is the topology of a cluster whose nodes are all gone.
type noNodes struct{ lookup.Topologies }

func (noNodes) Unreachable([]*csi.Topology) bool { return true }

func TestDelayEventWarnsOfALostNode(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = func(s *kit.Setup) {
			delayOfADay(s)
			s.Topologies = noNodes{}
		}
		pv := releasedAgo(released("pv"), time.Minute)
		pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
			MatchExpressions: []corev1.NodeSelectorRequirement{{Key: "host", Operator: corev1.NodeSelectorOpIn, Values: []string{"retired"}}},
		}}}}
		w.add(pv)

		w.start()
		w.pass(time.Minute)
		w.wantEvents(1, "local to node retired", "may be gone", "undelete")
	})
}
