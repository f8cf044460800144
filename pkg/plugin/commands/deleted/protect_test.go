package deleted

import (
	"encoding/json"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
)

// revertRetain makes the nth patch of each PV, and all later ones, set the reclaim policy Delete.
func (s *served) revertRetain(from int) {
	s.webhook = func(request *fakeapi.Request, nth int) {
		if request.Verb != "patch" || request.Resource.Resource != "persistentvolumes" || nth < from {
			return
		}
		patch := map[string]map[string]any{}
		s.check(json.Unmarshal(request.Body, &patch))
		if patch["spec"] == nil {
			patch["spec"] = map[string]any{}
		}
		patch["spec"]["persistentVolumeReclaimPolicy"] = corev1.PersistentVolumeReclaimDelete

		var err error
		request.Body, err = json.Marshal(patch)
		s.check(err)
	}
}

// The writes succeed, so only their responses show that the PV lacks Retain.
func TestWebhookRevertsRetain(t *testing.T) {
	t.Parallel()
	const (
		reverted = "the API server has not kept the reclaim policy Retain[^|]*"
		// onlyPatches means that no pod was deleted, and that no PV was created.
		onlyPatches = "( | after( patch persistentvolumes [a-z-]+,?)+)?"
	)
	held := all(noDelay, boundTo("data"), deleting("data"), pod("db", "data"))

	for name, tc := range map[string]struct {
		world       change
		fromPatch   int
		flags, want string
	}{
		"under a running pod":  {held, 1, "", "exit 1 failed | failed: " + reverted},
		"under a stopping pod": {all(held, stopping), 1, "", "exit 1 reserved | reserved, but " + reverted},
		"before a restart":     {held, 1, "--restart", "exit 1 refused | refused: " + reverted},
		"in the reservation":   {all(held, stopping), 2, "", "exit 1 reserved[^|]* | reserved, but " + reverted},
		"on a PV that had it":  {retained, 1, "", "exit 1 reserved | reserved, but " + reverted},
		"on a Terminating PV": {
			bothDeleted, 1, "", "exit 1 failed | failed: " + reverted + "Also, " + errNotRecreated.Error(),
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := serve(t, all(ourLeader, tc.world))
			s.revertRetain(tc.fromPatch)
			s.checkRun("undelete data -n team "+tc.flags, tc.want+onlyPatches)
		})
	}
}

// A conflict makes the command read the cluster again while it sets Retain.
func TestTerminatingPVIsRecreatedAfterAConflict(t *testing.T) {
	t.Parallel()
	held := all(ourLeader, noVolumes, heldClaim("data"), pod("web", "data", "wal"))

	for name, tc := range map[string]struct {
		world  change
		happen func(*simulation)
	}{
		"it is deleted meanwhile": {heldClaim("wal"), func(s *simulation) {
			edit(s, s.pv("old-wal"), func(pv *corev1.PersistentVolume) { pvDeleted(&world{pv: pv}) })()
		}},
		"it disappears meanwhile": {all(heldClaim("wal"), retained, pvDeleted), func(s *simulation) {
			remove(s, s.pv("old-wal"))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			// The first write must be the one that follows the cluster state.
			noEarlyRetain := failingBetween(listOfClaims, 1, 1)
			s := serve(t, all(held, tc.world), noEarlyRetain, preceding("patch persistentvolumes old-data", 1, func(s *simulation) {
				edit(s, s.pv("old-data"), func(pv *corev1.PersistentVolume) { pv.Labels = map[string]string{"tier": "gold"} })()
				tc.happen(s)
			}))
			s.checkRun("undelete data wal -n team", "exit 1 retained[^ ]* retained[^ ]* | .* | after .*create persistentvolumes.*")
		})
	}
}
