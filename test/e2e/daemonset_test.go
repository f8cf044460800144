package e2e

import (
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// Four nodes each run a driver and a sidecar, with neither leader election nor node deployment. All
// of them serve every claim, and each driver makes up its own handles.
func TestSidecarOnEveryNodeWithoutElection(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it runs four sidecars")
	const nodes, claims = 4, 36

	s := withDriver(t, memdriver.Config{})
	var drivers []*memdriver.Driver
	var sidecars []*sidecar.Sidecar
	for node := range nodes {
		driver := memdriver.Serve(t, memdriver.Config{Name: s.Driver.Name(), IDPrefix: fmt.Sprint("node-", node, "-")})
		o := s.Options("--retry-interval-start=1s", "--retry-interval-max=5m")
		o.Socket, o.Env = driver.Socket(), []string{fmt.Sprint("POD_NAME=", s.Namespace, "-", node)}
		drivers, sidecars = append(drivers, driver), append(sidecars, sidecar.Start(t, o))
	}
	for _, started := range sidecars {
		started.MustBeReady(t)
	}

	for i := range claims {
		s.Claim(t, fixture.Claim(fmt.Sprint("c", i)).Class(s.defaultClass()))
	}
	for i := range claims {
		s.Bound(t, fmt.Sprint("c", i))
	}
	await.Until(t, "the losers have deleted their volumes", func() bool {
		volumes := 0
		for _, driver := range drivers {
			volumes += len(driver.Volumes())
		}
		return volumes == claims
	})
	for _, started := range sidecars {
		stopCleanly(t, started) // This flushes its events.
	}

	events, err := s.Client.CoreV1().Events(s.Namespace).List(t.Context(), metav1.ListOptions{FieldSelector: "type=Warning"})
	if err != nil {
		t.Fatal(err)
	}
	warnings := 0 // A contended Lease can still cause a few, so their number is only logged.
	for _, event := range events.Items {
		if !cluster.IsIncidental(event) {
			warnings += int(event.Count)
			if strings.Contains(event.Message, "the PVC has another volume") {
				t.Errorf("a lost race has a Warning: %s", event.Message)
			}
		}
	}
	t.Logf("%d Warnings for %d claims", warnings, claims)
}
