package provisioner

import (
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

func TestReselectedNodeIsAskedOncePerSecond(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		first answer
		nodes []string
		calls []int
	}{
		"the same node":     {exhausted, []string{"a"}, []int{0, 1, 2, 3}},
		"an open operation": {timedOut, []string{"a"}, []int{0, 1, 2, 3}},
		"two nodes in turn": {exhausted, []string{"b", "a"}, []int{0, 0, 1, 1, 2, 2, 3, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, new(zones).use, func(_ *testing.T, w *world) {
				w.driver.answers(append([]answer{tc.first}, always(exhausted)...)...)
				w.claimOn("a")
				selections := 0
				for range 50 {
					if volume.SelectedNode(w.live("c")) == "" {
						w.selectNode(tc.nodes[selections%len(tc.nodes)])
						selections++
					}
					w.pass(70 * time.Millisecond)
				}
				w.calls(tc.calls...)
			})
		})
	}
}
