package deleted

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
)

// failIfExposed fails the test if any version of a PV is one that external-provisioner would erase.
func (s *served) failIfExposed() *served {
	record := s.server.Tracker().OnChange
	s.server.Tracker().OnChange = func(o fakeapi.Object, removed bool) {
		record(o, removed)
		if pv, ok := o.(*corev1.PersistentVolume); ok && pv.Name == "v" && shield.IsNeeded(pv) && !shield.Has(pv) {
			s.t.Errorf("the shield is gone while the PV is Released: %v", pv)
		}
	}
	return s
}

func TestShieldGoesAfterTheRescue(t *testing.T) {
	t.Parallel()
	const rescue, mentionsExplain = "undelete data -n team", "explain pv/v"
	theirs := originalLeads(time.Hour)
	interrupted := all(reservedFor("data"), withReceiptText(intactReceipt))
	for name, tc := range map[string]struct {
		world          change
		command, want  string
		stays, isNoted bool
	}{
		"the original leads":      {world: theirs, command: rescue, want: isSafe},
		"no sidecar is seen":      {world: all(), command: rescue, want: isSafe},
		"it has a doubt":          {world: all(theirs, sent(time.Minute)), command: rescue, want: isDoubted},
		"a PVC of its own":        {world: theirs, command: rescue + " --as-claim=look", want: isSafe},
		"a restart":               {world: theirs, command: rescue + " --restart", want: isSafe},
		"after an interruption":   {world: all(theirs, interrupted), command: rescue, want: isSafe},
		"the same, and now Bound": {world: all(theirs, interrupted, boundTo("data")), command: rescue, want: "exit 1 refused .*"},

		"the sidecar removes it": {world: ourLeader, command: rescue, want: isSafe + " | after " + patchOfV, stays: true},
		"a dry run":              {world: all(theirs, interrupted), command: rescue + " --dry-run=client", want: isSafe, stays: true},
		"a refusal":              {world: all(theirs, second), command: rescue, want: "exit 1 refused .*", stays: true},
		"another cluster": {
			world: all(theirs, interrupted, boundTo("data")), command: rescue + " --restart --if-uid=00000000", want: "exit 1 refused .*", stays: true,
		},
		"the binder is down": {world: all(theirs, binderDown), command: rescue + " --as-claim=look", want: isSafe, stays: true, isNoted: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := serve(t, all(provenAtRelease, tc.world)).failIfExposed()
			// The controllers move only before a list of PVCs, which the wait for the phase doesn't send.
			s.interferences = []interference{preceding("list persistentvolumes v", 2, func(s *simulation) {
				if move := s.moveVolume(s.pv("v")); move != nil {
					move()
				}
			})}
			s.checkRun(tc.command, tc.want)

			pv, output := s.pv("v"), oneLine(onScreen(s.answer, false))
			if shield.Has(pv) != tc.stays || (pv.Annotations[wellknown.AnnIntact] != "") != tc.stays || shield.Provisioner(pv) != driverName {
				t.Errorf("want the shield and the proof: %t, got %v", tc.stays, pv.Annotations)
			}
			if strings.Contains(output, mentionsExplain) != tc.isNoted {
				t.Errorf("want a note: %t, got: %s", tc.isNoted, output)
			}
		})
	}
}

func TestShieldThatCannotBeRemovedIsOnlyNoted(t *testing.T) {
	t.Parallel()
	s := serve(t, provenAtRelease, failing(patchOfV, 2, forbidden("persistentvolumes")))
	s.checkRun("undelete data -n team", isSafe)
	if output := oneLine(onScreen(s.answer, false)); !strings.Contains(output, "explain pv/v") || s.counts[patchOfV] > 3 {
		t.Errorf("want a note without retries, got %d patches and: %s", s.counts[patchOfV], output)
	}
}

// The volume has got a PVC and lost it again since it was read, so it needs its shield once more.
func TestShieldIsRemovedOnlyFromTheVersionThatWasRead(t *testing.T) {
	t.Parallel()
	releasedAgain := preceding(patchOfV, 2, func(s *simulation) {
		edit(s, s.pv("v"), func(pv *corev1.PersistentVolume) {
			pv.Spec.ClaimRef.UID, pv.Status.Phase = "next", corev1.VolumeReleased
		})()
	})
	s := serve(t, provenAtRelease, releasedAgain).failIfExposed()
	s.checkRun("undelete data -n team", isSafe)
	if s.counts[patchOfV] != 2 || !shield.Has(s.pv("v")) {
		t.Errorf("got %d patches and %v", s.counts[patchOfV], s.pv("v").Annotations)
	}
}

func TestShieldedPVThatIsTerminating(t *testing.T) {
	t.Parallel()
	const refused = "exit 1 refused | refused: the PersistentVolume is being deleted, [^|]*"
	deleted := all(provenAtRelease, pvDeleted, func(w *world) { w.pv.Finalizers = []string{wellknown.FinalizerPV} })
	theirs := originalLeads(time.Hour)
	serve(t, all(deleted, ourLeader)).checkRun("undelete data -n team", refused)
	serve(t, all(deleted, theirs, onVolume(wellknown.AnnDeletionBegun, "gone"))).checkRun("undelete data -n team", refused)
	serve(t, all(deleted, theirs, shieldLifted(time.Minute))).checkRun("undelete data -n team", refused)

	s := serve(t, all(deleted, theirs))
	s.checkRun("undelete data -n team --restart", "exit 1 refused | .*without --restart[^|]*")
	s.checkRun("undelete data -n team --dry-run=client", isUnproven)

	sim := simulate(t, deleted, original)
	sim.before("patch", "persistentvolumes", func() {
		if pv := sim.pv("v"); !shield.Has(pv) || (pv.UID != "uid-of-v" && pv.Annotations[wellknown.AnnIntact] != "") {
			t.Errorf("want the shield until the last write, and no proof on the new PV, got %v", pv.Annotations)
		}
	})
	sim.want("data", "exit 0 reserved+Retain", checkFilesAdvice)
	if pv := sim.pv("v"); pv.DeletionTimestamp != nil || !deleteguard.Retains(pv) || shield.Has(pv) {
		t.Errorf("want a new PV with Retain and no shield, got %v", pv)
	}
}
