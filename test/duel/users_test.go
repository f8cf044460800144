package duel

import (
	"context"
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

func (s *stage) createClaim(name string) {
	claim := fixture.Claim(name).Class(s.class)
	// A claim that lives on must not depend on a source that goes.
	needsNoSource := name == secondClaim && s.has(sourceDeleted)
	switch {
	case s.living[sourceClaim] == nil, name == sourceClaim, needsNoSource:
	case s.origin == cloned:
		claim.FromClaim(sourceClaim)
	default:
		claim.FromSnapshot(snapshot)
	}
	s.living[name] = s.Claim(s.t, claim)
	s.note("claim %s has the UID %s", name, s.living[name].UID)
}

// beginToDelete deletes the claim if it exists, and with that gives up its data.
func (s *stage) beginToDelete(name string) {
	claim := s.living[name]
	if claim == nil {
		return
	}
	delete(s.living, name)
	maps.DeleteFunc(s.data, func(_ file, w written) bool { return w.by == claim.UID && !w.retained })
	s.DeleteClaim(s.t, name)
}

// deleteClaim is beginToDelete, and waits until the claim is gone.
func (s *stage) deleteClaim(name string) {
	s.beginToDelete(name)
	awaitClaimGone(s.t, s.World, name)
}

func awaitClaimGone(t *testing.T, w *sidecar.World, name string) {
	t.Helper()
	await.Eventually(t, "claim "+name+" is gone", func(ctx context.Context) (bool, error) {
		_, err := w.Client.CoreV1().PersistentVolumeClaims(w.Namespace).Get(ctx, name, metav1.GetOptions{})
		return err != nil, sidecar.IgnoreNotFound(err)
	})
}

func (s *stage) renewClaim(name string) {
	s.deleteClaim(name)
	s.createClaim(name)
}

// serveFirstClaim returns the PersistentVolume of the first claim, once that exists and has data.
func (s *stage) serveFirstClaim() *corev1.PersistentVolume {
	if s.living[firstClaim] == nil {
		s.createClaim(firstClaim)
	}
	s.repairAndServe()
	return s.seen.boundPV(s.living[firstClaim])
}

// reapplyDuringDeletion creates the first claim again when DeleteVolume for its old volume has begun. With many options
// that call does not come, so the wait for it is short.
func (s *stage) reapplyDuringDeletion() {
	handle := s.serveFirstClaim().Spec.CSI.VolumeHandle
	s.deleteClaim(firstClaim)
	isDeletion := func(call memdriver.Call) bool { return call.Key == handle }
	for end := time.Now().Add(shortDelay + spacing); time.Now().Before(end); s.pause(tick) {
		if slices.ContainsFunc(s.Driver.Calls("DeleteVolume"), isDeletion) {
			break
		}
	}
	s.createClaim(firstClaim)
}

// deleteBesideSuccessor creates the first claim again, and lets the driver delete the old volume only when it works on
// the new one. That work does not end before the old PersistentVolume has gone.
func (s *stage) deleteBesideSuccessor() {
	old := s.serveFirstClaim()
	allowDeletion := s.Driver.Add(memdriver.Rule{
		Method: "DeleteVolume", Key: old.Spec.CSI.VolumeHandle, Code: codes.Unavailable, Message: outageMessage,
	})
	s.Driver.Change(func(cfg *memdriver.Config) { cfg.Habits.MakingTime = time.Hour })
	s.renewClaim(firstClaim)
	s.await(s.notRequested)
	allowDeletion()
	s.await(func() []string {
		if _, err := s.seen.pvs.Get(old.Name); err != nil {
			return nil
		}
		return []string{"HELD: PersistentVolume " + old.Name + " is not deleted while its successor is being created"}
	})
}

// deleteAndUndo deletes the first claim when it has data, and brings that back as the manual says. A user who has no
// delete delay to rely on does not try.
func (s *stage) deleteAndUndo() {
	if s.delay != longDelay {
		return
	}
	pv := s.serveFirstClaim()
	old, before := s.living[firstClaim], maps.Clone(s.data)
	s.deleteClaim(firstClaim)
	s.awaitPhase(pv.Name, corev1.VolumeReleased)
	s.await(func() []string { return s.notReprieved(pv.Spec.CSI.VolumeHandle) })
	_, err := s.Client.CoreV1().PersistentVolumes().Patch(s.t.Context(), pv.Name, types.MergePatchType,
		[]byte(`{"spec":{"claimRef":{"uid":null,"resourceVersion":null}}}`), metav1.PatchOptions{})
	if err != nil {
		s.t.Fatalf("DATA LOST: the deletion of %s cannot be undone: %v", pv.Name, err)
	}
	s.awaitPhase(pv.Name, corev1.VolumeAvailable)

	heir := s.Claim(s.t, fixture.Claim(firstClaim).Class(s.class).Volume(pv.Name))
	s.living[firstClaim], s.writers[heir.UID] = heir, true
	for f, w := range before {
		if w.by == old.UID {
			w.by = heir.UID
			s.data[f] = w
		}
	}
	s.await(s.unserved)
}

func (s *stage) awaitPhase(name string, phase corev1.PersistentVolumePhase) {
	s.t.Helper()
	s.await(func() []string {
		pv, err := s.seen.pvs.Get(name)
		if err != nil {
			s.t.Fatalf("DATA LOST: PersistentVolume %s is gone before its delete delay has ended", name)
		}
		if pv.Status.Phase != phase {
			return []string{"PersistentVolume " + name + " is not " + string(phase)}
		}
		return nil
	})
}
