package e2e

import (
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// A driver that embeds the sidecar may have a client-go elector, and metrics with the names of ours.
func TestEmbedderWithItsOwnElector(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "two builds with client-go's elector, which needs the informers of all API groups")
	const source = "test/e2e/testdata/embedder/"
	standard := buildProgram(t, source+"main.go", source+"standard.go")
	own := buildProgram(t, source+"main.go", source+"own.go")

	start := func(e *environment, binary, elector string) {
		o := e.Options("--leader-election", "--leader-election-lease-duration=2m",
			"--leader-election-renew-deadline=1m", "--elector-name="+elector)
		o.Binary = binary
		e.sidecar = sidecar.Start(e.t, o)
	}
	leads := func(name string) string { return `leader_election_master_status{name="` + name + `"} 1` }

	for name, binary := range map[string]string{"the metrics of component-base": standard, "metrics of its own": own} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := withDriver(t, memdriver.Config{})
			start(e, binary, "my-driver")
			e.awaitSample(leads(leaseName(e.World)))
			page := e.awaitSample(leads("my-driver"))

			for _, series := range []string{`rest_client_requests_total{code="200"`, "kubernetes_build_info{"} {
				if !strings.Contains(page, series) {
					t.Errorf("the metrics lack %s", series)
				}
			}
			e.Claim(t, fixture.Claim("data").Class(e.Class(t, fixture.Class("c"))))
			e.Bound(t, "data")
		})
	}

	// client-go's label is empty by default, and so is ours until the driver has responded.
	t.Run("the same label", func(t *testing.T) {
		t.Parallel()
		e := withDriver(t, memdriver.Config{})
		e.Driver.Stop()
		start(e, standard, "")
		e.sidecar.Says(t, "Waiting for the CSI driver", await.Patience)
		e.awaitSample(leads(""))

		if err := e.Driver.Start(); err != nil {
			t.Fatal(err)
		}
		e.awaitSample(leads(leaseName(e.World)))
		e.awaitSample(leads(""))
	})
}
