package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
)

func TestAdviceForADeletedBoundPV(t *testing.T) {
	t.Parallel()
	c := startWorkloadCluster(t)
	const steps = 2 // They are Retain and undelete.

	for done := range steps + 1 {
		t.Run(fmt.Sprintf("the pod is replaced after %d steps", done), func(t *testing.T) {
			t.Parallel()
			const claim = "data-db-1"
			v := newVictim(t, c, fixture.Class("c"))
			before, pv := v.Bound(t, claim)
			v.kubectl("delete --wait=false pv " + pv.Name)
			commands := manual.Suggested(v.ws.Run("kubectl csi-provisioner explain -n " + v.Namespace + " " + claim))
			if len(commands) != steps {
				t.Fatalf("got the steps %q, want %d", commands, steps)
			}

			replacePod := "kubectl delete --wait=false pod db-1 -n " + v.Namespace
			for _, command := range slices.Insert(commands, done, replacePod) {
				v.ws.Run(command)
			}

			v.expectRepaired(before, v.before[claim])
			v.awaitReady("db", 2)
			v.wantAllData()
		})
	}
}

// expectRetries runs the command that explain prints for a failing object twice, and waits for a call each time.
func (s *environment) expectRetries(object, method string) {
	ws := manual.NewWorkstation(s.t, s.World)
	var commands []string
	await.Until(s.t, "explain says how to retry", func() bool {
		commands = manual.Suggested(ws.Run("kubectl csi-provisioner explain -n " + s.Namespace + " " + object))
		return slices.ContainsFunc(commands, func(command string) bool { return strings.Contains(command, "annotate") })
	})

	for range 2 {
		before := len(s.Driver.Calls(method))
		ws.Run(commands[0])
		await.Until(s.t, "another "+method, func() bool { return len(s.Driver.Calls(method)) > before })
	}
}

func TestPrintedRetryCommandWorksTwice(t *testing.T) {
	t.Parallel()
	for _, code := range []codes.Code{codes.Internal, codes.Unavailable, codes.InvalidArgument} {
		t.Run(code.String(), func(t *testing.T) {
			t.Parallel()
			if code == codes.InvalidArgument {
				cluster.Long(t, "each pause lasts for ten seconds")
			}
			s := &environment{t: t, World: newWorld(t)}
			s.startLeader(controllerPod, "--retry-interval-start=1h", "--retry-interval-max=1h")
			class := s.Class(t, fixture.Class("c"))
			s.Claim(t, fixture.Claim("old").Class(class))
			_, pv := s.Bound(t, "old")

			s.Driver.Add(memdriver.Fail("DeleteVolume", code, 0))
			s.DeleteClaim(t, "old")
			s.expectRetries("pv/"+pv.Name, "DeleteVolume")

			s.Driver.Add(memdriver.Fail("CreateVolume", code, 0))
			s.Claim(t, fixture.Claim("new").Class(class))
			s.expectRetries("new", "CreateVolume")
		})
	}
}
