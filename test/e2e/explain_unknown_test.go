package e2e

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
)

// The manual resolves an unknown status with check in the container and explain on the workstation.
func TestManualResolvesAnUnknownStatus(t *testing.T) {
	t.Parallel()
	c := newOnCall(t, memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete, memdriver.List}})
	c.startDeployment("--worker-threads=1", "--timeout=5m")
	class := c.defaultClass()
	c.Claim(t, fixture.Claim("source").Class(class))
	c.Bound(t, "source")

	// The only worker is busy, so no event or record tells anything about the next PVCs.
	c.Driver.Add(memdriver.Hang("CreateVolume", 0))
	c.waitForCreate(volumeNameOf(c.Claim(t, fixture.Claim("slow").Class(class))))
	c.pendingClaim(fixture.Claim("plain").Class(class))
	c.pendingClaim(fixture.Claim("clone").Class(class).FromClaim("source"))
	c.prints(explainClaimDoc, "plain", "the cause is unknown", "run check -o wide in the sidecar's container")
	c.prints(explainClaimDoc, "clone", "the cause is unknown")

	checked := c.run(docCommand{"reference/explain.md", "kubectl exec .* check"}, "")
	row := regexp.MustCompile(`Driver (\S+) has ((?:[A-Z_]+, )*[A-Z_]+)`).FindStringSubmatch(checked)
	if row == nil {
		t.Fatal("check does not list the driver's capabilities")
	}
	arguments := slices.DeleteFunc(slices.Clone(c.pod.command.Args), func(arg string) bool {
		return strings.HasPrefix(arg, "--csi-address=") || strings.HasPrefix(arg, "--kubeconfig=")
	})

	ws := manual.NewWorkstation(t, c.World)
	ws.Kubeconfig = strings.TrimPrefix(c.workstation[1], "KUBECONFIG=")
	for claim, want := range map[string]string{"plain": "/plain is in progress", "clone": "/clone is blocked: .* lacks the capability CLONE_VOLUME"} {
		ws.Values = manual.Values{
			"DRIVER": row[1], "CAPABILITIES": row[2], "ARGUMENTS": strings.Join(arguments, " "),
			"CLAIM_NAMESPACE": c.Namespace, "CLAIM": claim,
		}
		output := ws.Run(ws.Command("reference/explain.md", "kubectl csi-provisioner explain .*--capabilities"))
		if !regexp.MustCompile(want).MatchString(strings.Join(strings.Fields(output), " ")) {
			t.Errorf("the output does not match %q", want)
		}
	}
}
