package deleter

import (
	"fmt"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/version"
	fakediscovery "k8s.io/client-go/discovery/fake"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestTooManyDelayedVolumes(t *testing.T) {
	t.Parallel()
	const volumes = deleteguard.MaxPolled + 3
	for name, tc := range map[string]struct {
		kubernetes string
		namesakes  int
		polled     int
	}{
		"before Kubernetes 1.36":     {"v1.34.1", 0, volumes},
		"later":                      {"v1.36.0", 0, 0},
		"later, at the limit":        {"v1.36.0", deleteguard.MaxPolled, deleteguard.MaxPolled},
		"later, with many namesakes": {"v1.36.0", deleteguard.MaxPolled + 1, deleteguard.MaxPolled + 1},
		"an unknown version":         {"", 0, volumes},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.configure = delayOfADay
				w.client.Discovery().(*fakediscovery.FakeDiscovery).FakedServerVersion = &version.Info{GitVersion: tc.kubernetes}
				w.start()
				for i := range volumes {
					name := fmt.Sprint("pv-", i)
					if w.add(releasedAgo(released(name), 0)); i < tc.namesakes {
						w.add(fixture.Claim(name).UID("again").Obj())
					}
				}
				w.pass(10 * time.Minute)
				want := 0
				if tc.polled > deleteguard.MaxPolled {
					want = tc.polled - deleteguard.MaxPolled + 1 // with that on the pod
				}
				w.wantEvents(want, "Warning TooManyDelayedVolumes", "--kube-api-qps")
				if got := w.samples("delayed_polled")[0].GetGauge().GetValue(); got != float64(tc.polled) {
					w.Errorf("the gauge is %v, want %d", got, tc.polled)
				}
				w.pass(day)
				w.wantCalls(volumes)
				if got := w.samples("delayed_polled")[0].GetGauge().GetValue(); got != 0 {
					w.Errorf("the gauge is %v at the end", got)
				}
			})
		})
	}
}
