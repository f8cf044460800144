package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

func TestKubectlShowsTheSuccessLast(t *testing.T) {
	t.Parallel()
	const claims = 40
	w := newWorld(t)
	class := w.Class(t, fixture.Class("c"))
	w.Driver.Add(memdriver.Fail("CreateVolume", codes.Internal, claims/4))
	sidecar.Start(t, w.Options())

	want := map[string]string{}
	for i := range claims {
		name := fmt.Sprint("data-", i)
		w.Claim(t, fixture.Claim(name).Class(class))
		want[name] = "ProvisioningSucceeded"
	}
	for name, reason := range want {
		w.Event(t, name, reason)
	}

	ws := manual.NewWorkstation(t, w)
	// A recent kubectl describes several objects without their events by default.
	for _, command := range []string{"get events", "describe pvc --show-events"} {
		output := ws.Run("kubectl -n " + w.Namespace + " " + command)
		if diff := cmp.Diff(want, lastProvisioningReasons(output)); diff != "" {
			t.Errorf("the last events in kubectl %s (-want +got):\n%s", command, diff)
		}
	}
}

// lastProvisioningReasons returns the reason of the sidecar's last event for each PVC in the output of
// kubectl, which names the PVC either in the line of the event or in a heading above it.
func lastProvisioningReasons(output string) map[string]string {
	namesClaim := regexp.MustCompile(`(?:^Name: +|persistentvolumeclaim/)(\S+)`)
	namesReason := regexp.MustCompile(`(?:Normal|Warning) +(Provisioning\w*)`)

	reasons := map[string]string{}
	var claim string
	for line := range strings.Lines(output) {
		if match := namesClaim.FindStringSubmatch(line); match != nil {
			claim = match[1]
		}
		if match := namesReason.FindStringSubmatch(line); match != nil {
			reasons[claim] = match[1]
		}
	}
	return reasons
}
