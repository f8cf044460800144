package e2e

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

func TestRoundTripsOfExplain(t *testing.T) {
	t.Parallel()
	s := newBusyStage(t, 30)
	for args, limit := range map[string]int{"waiting-0 -n team-0": 8, "pod/waiting-0 -n team-0": 10, "-A": 14} {
		command := exec.CommandContext(t.Context(), sidecar.Binary(t), strings.Fields("explain "+args)...)
		var stdout, stderr strings.Builder
		command.Stdout, command.Stderr = &stdout, &stderr
		traffic, err := apiproxy.Measure(t, s.kubeconfig, command)
		t.Logf("$ explain %s\n%s%s", args, traffic, &stdout)

		expect(t, err == nil && stderr.Len() == 0, "no error", err, stderr.String())
		wantOutput(t, stdout.String(), "no space")
		expect(t, traffic.RoundTrips <= limit, "fewer round trips for "+args, traffic.RoundTrips)

		// On a slow link, a download would use up the timeout of an access review.
		isReview := func(r apiproxy.Request) bool { return strings.Contains(r.URI, "/subjectaccessreviews") }
		for _, other := range traffic.Requests {
			isBesideReview := slices.ContainsFunc(traffic.Requests, func(r apiproxy.Request) bool {
				return isReview(r) && r.RoundTrip == other.RoundTrip
			})
			expect(t, !isBesideReview || isReview(other) || other.Bytes == 0, "no download beside a review", other)
		}
	}
}

// The stage has a Terminating PVC, whose description needs the same lists.
func TestExplainDownloadsLargeListsOnce(t *testing.T) {
	t.Parallel()
	s := newBusyStage(t, 30)
	s.addStuckClaims()
	command := exec.CommandContext(t.Context(), sidecar.Binary(t), "explain", "-A", "-o", "json")
	var stdout strings.Builder
	command.Stdout = &stdout
	traffic, _ := apiproxy.Measure(t, s.kubeconfig, command)

	wantOutput(t, stdout.String(), "PVC doomed is being deleted")
	for _, resource := range []string{"pods", "persistentvolumeclaims", "persistentvolumes", "volumeattachments"} {
		lists := slices.DeleteFunc(slices.Clone(traffic.Requests), func(r apiproxy.Request) bool {
			return !strings.Contains(r.URI, "/v1/"+resource+"?")
		})
		expect(t, len(lists) == 1, "one list of all "+resource, lists)
	}
}
