package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
)

// followSteps deletes the PV of a claim, and runs at most limit of the commands that follow from
// explain. It returns those that it has run.
func (v *victim) followSteps(claim string, limit int) (done []string) {
	v.kubectl("delete --wait=false pv " + v.before[claim].pv.Name)
	todo := manual.Suggested(v.ws.Run("kubectl csi-provisioner explain -n " + v.Namespace + " " + claim))
	for len(todo) > 0 && len(done) < limit {
		_, output := v.ws.Try(todo[0])
		done = append(done, todo[0])
		todo = append(manual.Suggested(output), todo[1:]...)
	}
	return done
}

func TestAdviceForADeletedBoundPV(t *testing.T) {
	t.Parallel()
	c := startWorkloadCluster(t)
	// The steps are Retain, explain, the deletion of the PVC, undelete, and its restart.
	const steps, deletion = 5, 2

	for _, claim := range []string{"data-db-1", "uploads"} {
		t.Run(claim+" gets its data back", func(t *testing.T) {
			t.Parallel()
			v := newVictim(t, c, fixture.Class("c"))
			v.deployWebsite()

			done := v.followSteps(claim, steps+1)
			if len(done) != steps {
				t.Fatalf("got the steps %q, want %d", done, steps)
			}
			v.awaitReady("db", 2)
			v.awaitReady("web", 1)
			_, pv := v.Bound(t, claim)
			expect(t, pv.DeletionTimestamp == nil, "a PV that isn't Terminating")

			code, _ := v.ws.Try(done[deletion])
			expect(t, code != 0, "a late deletion to be refused")
			v.wantAllData()
		})
	}

	t.Run("the pod has begun to stop", func(t *testing.T) {
		t.Parallel()
		v := newVictim(t, c, fixture.Class("c"))
		done := v.followSteps("data-db-1", deletion)
		command := manual.Suggested(v.ws.Run(done[deletion-1]))[0]

		v.stopSlowly("delete --wait=false pod db-0 db-1")
		code, _ := v.ws.Try(command)
		expect(t, code != 0, "the deletion to be refused")
		v.letPodsExit()
		v.wantAllData()
	})

	for limit := 1; limit < steps; limit++ {
		t.Run(fmt.Sprint("the pod goes after step ", limit), func(t *testing.T) {
			t.Parallel()
			const claim = "data-db-1"
			v := newVictim(t, c, fixture.Class("c"))

			v.followSteps(claim, limit)
			v.loseClaim(claim, "db-1")
			if isRecreated := limit == steps-1; !isRecreated {
				v.awaitVerdict(v.before[claim].pv.Name, func(corev1.Event) bool { return false })
			}
			v.passBy()
			v.wantIntact(v.before[claim])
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
