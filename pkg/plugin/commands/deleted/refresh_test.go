package deleted

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// refreshed reads a cluster state, refreshes it a second later for the claim "data", and describes it.
func (s *served) refreshed() (description string) {
	s.t.Helper()
	command := s.command("undelete data -n team").(*undeleteCommand)
	s.frozen = true
	requests := []request{{Namespace: "team", Claim: "data"}}
	s.inSimulatedTime(func(ctx context.Context) {
		c, state := s.read(ctx, command.Options)
		u := command.newUndeleter(state, c)
		time.Sleep(time.Second)
		if err := u.refresh(ctx, requests, u.volumeNames(requests...)); err != nil {
			description = "error"
			return
		}

		facts := []string{u.now.Sub(state.now).String()}
		for _, v := range u.findVolumes(func(*volume) bool { return true }) {
			facts = append(facts, fmt.Sprintf("%s=%s", v.pv.Name, v.pv.Status.Phase))
		}
		for _, p := range u.workloadsByNamespace["team"].pods {
			facts = append(facts, p.Name)
		}
		description = strings.Join(facts, " ")
	})
	return description
}

// The PVCs are read last, so the pods and PVs that were read before may belong to an earlier PVC.
func TestRefreshRepeatsItsReadsIfThePVCHasChanged(t *testing.T) {
	t.Parallel()
	pending := withClaim(fixture.Claim("data"))
	// lateChange also starts a pod, which only a repeated read can find.
	lateChange := func(happen func(*simulation)) interference {
		return preceding(listOfClaims, 2, func(s *simulation) {
			happen(s)
			late := &corev1.Pod{}
			late.Namespace = "team"
			late.Name = "late"
			add(s, late)
		})
	}
	replaced := lateChange(func(s *simulation) {
		edit(s, s.claim("data"), func(claim *corev1.PersistentVolumeClaim) { claim.UID = "newer" })()
	})
	provisioned := lateChange(func(s *simulation) { s.bind(s.claim("data")) })
	beforePV := func(happen func(*simulation)) interference { return preceding(listOfPVs+" v", 1, happen) }

	for name, tc := range map[string]struct {
		world         change
		interferences []interference
		want          string
	}{
		"it is unchanged":      {pending, []interference{lateChange(func(*simulation) {})}, "1s v=Released"},
		"it is replaced":       {pending, []interference{replaced}, "1s v=Released late"},
		"it is removed":        {pending, []interference{lateChange(func(s *simulation) { remove(s, s.claim("data")) })}, "1s v=Released late"},
		"it gets a new volume": {pending, []interference{provisioned}, "1s empty-00000001=Bound v=Released late"},
		"the new volume cannot be read": {
			pending, []interference{provisioned, failing(listOfPVs, 2, errUnavailable)}, "error",
		},
		"the PV is removed": {all(), []interference{beforePV(func(s *simulation) { remove(s, s.pv("v")) })}, "1s"},
		"a PV of another driver takes the name": {
			all(),
			[]interference{beforePV(func(s *simulation) {
				edit(s, s.pv("v"), func(pv *corev1.PersistentVolume) { pv.Spec.CSI.Driver = otherDriver })()
			})},
			"1s",
		},
	} {
		if got := serve(t, tc.world, tc.interferences...).refreshed(); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

// The report is about the cluster as it is when the binder has seen the reservation.
func TestChangeWhileTheBinderIsAwaited(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		happen func(*simulation)
		want   string
	}{
		"a new PVC gets an empty volume": {
			func(s *simulation) {
				add(s, fixture.Claim("data").Namespace("team").Class("c").UID("new").Obj())
				s.bind(s.claim("data"))
			},
			"exit 0 reserved | the volume is protected now, but not in use yet .*",
		},
		"the PV disappears": {
			func(s *simulation) { remove(s, s.pv("v")) },
			"exit 1 reserved | reserved, but kube-controller-manager has not been seen .*",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			serve(t, ourLeader, preceding(listOfPVs+" v", 1, tc.happen)).checkRun("undelete data -n team", tc.want)
		})
	}
}
