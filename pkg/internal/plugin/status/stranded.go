package status

import (
	"context"
	"fmt"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
)

// findConflicts finds the pods whose volumes exclude each other. It must be called after the lists.
func (s *snapshot) findConflicts(ctx context.Context, client kubernetes.Interface) {
	nodes := sync.OnceValues(func() ([]*corev1.Node, error) {
		return locate.All[corev1.Node](ctx, locate.Query{Resource: "nodes"}, client.CoreV1().Nodes().List)
	})
	s.conflicts, s.nodesErr = waits.PodFacts{Claims: s.claims, PVs: s.pvs, Classes: s.Classes, Nodes: nodes}.Conflicts(s.unscheduled)
}

// addStranded gives each such pod to one driver.
func (all drivers) addStranded(s *snapshot, v view) {
	seen := sets.New[*corev1.Pod]()
	for _, c := range s.conflicts {
		mount, found := c.MountOf(v.only)
		if !found || !v.shows(c.Pod.Namespace) || seen.Has(c.Pod) {
			continue
		}
		seen.Insert(c.Pod)
		d := all.of(locate.VolumeDriver(mount.PV), s, v)
		d.stranded = append(d.stranded, waiter{
			Wait: c.Wait, name: c.Pod.Namespace + "/" + c.Pod.Name, words: []string{c.Older.Claim.Name, c.Newer.Claim.Name},
			next: fmt.Sprintf("explain -n %s %s", c.Pod.Namespace, mount.Claim.Name),
		})
	}
}
