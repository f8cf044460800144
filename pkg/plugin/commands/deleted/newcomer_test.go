package deleted

import (
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// takeName lets another program create the PersistentVolume just before the command does. As with
// local-static-provisioner, it has Delete and no claimRef, unless change says otherwise.
func (s *simulation) takeName(change func(*corev1.PersistentVolume)) {
	s.before("create", "persistentvolumes", sync.OnceFunc(func() {
		pv := &corev1.PersistentVolume{Spec: *s.world.pv.Spec.DeepCopy()}
		pv.Name, pv.UID, pv.CreationTimestamp, pv.Spec.ClaimRef = "old-data", "newcomer", metav1.NewTime(noon), nil
		change(pv)
		add(s, pv)
	}))
}

func unchanged(*corev1.PersistentVolume) {}

func claimedBy(ref corev1.ObjectReference) func(*corev1.PersistentVolume) {
	return func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef = &ref }
}

var (
	ownClaim      = corev1.ObjectReference{Namespace: "team", Name: "data", UID: uidOf("data")}
	strangerClaim = corev1.ObjectReference{Namespace: "shop", Name: "cart", UID: "cart"}
)

func TestNewcomerForTheSameVolumeIsAdopted(t *testing.T) {
	t.Parallel()
	reservation := corev1.ObjectReference{Namespace: "team", Name: "data"}
	for name, tc := range map[string]struct {
		change  func(*corev1.PersistentVolume)
		wantRef corev1.ObjectReference
	}{
		"it has no claimRef":         {unchanged, *newWorld(bothDeleted).pv.Spec.ClaimRef},
		"the binder has bound it":    {claimedBy(ownClaim), ownClaim},
		"its manifest names the PVC": {claimedBy(reservation), reservation},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := simulate(t, bothDeleted, notCSI)
			s.takeName(tc.change)
			_, output := s.undelete("data")
			if pv := s.pv("old-data"); !deleteguard.Retains(pv) || !cmp.Equal(pv.Spec.ClaimRef, &tc.wantRef) {
				t.Errorf("got the spec %+v, want Retain and the claimRef %+v", pv.Spec, tc.wantRef)
			}
			if !strings.Contains(output, "the data is safe") || !strings.Contains(output, "created 31d ago") {
				t.Errorf("want a safe volume with its old age in:\n%s", output)
			}
		})
	}
}

func TestNewcomerForAnotherVolumeIsLeftAlone(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*corev1.PersistentVolume){
		"another path": func(pv *corev1.PersistentVolume) { pv.Spec.HostPath.Path = "/other" },
		"another node": func(pv *corev1.PersistentVolume) { pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{} },
		"the binder has given it to the PVC": func(pv *corev1.PersistentVolume) {
			pv.Spec.HostPath.Path, pv.Spec.ClaimRef = "/other", ownClaim.DeepCopy()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := simulate(t, bothDeleted, notCSI)
			s.takeName(change)
			report, output := s.undelete("data")
			text := oneLine(output)
			if report.Results[0].Outcome != outcomeFailed || !strings.Contains(text, "Keep the printed manifest") || strings.Contains(text, "keeps its data") {
				t.Errorf("want a failure, and the advice to keep the manifest, in:\n%s", output)
			}
			if pv := s.pv("old-data"); deleteguard.Retains(pv) || len(pv.Annotations) > 0 {
				t.Errorf("the other PersistentVolume was changed: %+v", pv)
			}
		})
	}
}

// The binder can give the newcomer to any Pending PVC, even after the command has read it.
func TestNewcomerIsNotTakenFromAnotherPVC(t *testing.T) {
	t.Parallel()
	s := simulate(t, bothDeleted, notCSI)
	s.takeName(unchanged)
	s.before("patch", "persistentvolumes", func() {
		if pv := s.pv("old-data"); pv.Spec.ClaimRef == nil {
			edit(s, pv, claimedBy(strangerClaim))()
		}
	})
	s.want("data", "exit 1 failed", "PVC shop/cart")
	if pv := s.pv("old-data"); !deleteguard.Retains(pv) || !cmp.Equal(pv.Spec.ClaimRef, &strangerClaim) {
		t.Errorf("got the spec %+v, want Retain and the other PVC", pv.Spec)
	}
	s.want("data", "exit 1 refused", "now belongs to PVC shop/cart")
}

func TestNewcomerThatCannotBeChangedIsNoSuccess(t *testing.T) {
	t.Parallel()
	s := simulate(t, bothDeleted, notCSI)
	s.takeName(func(*corev1.PersistentVolume) { deny("patch", "persistentvolumes")(s.world) })
	s.want("data", "exit 1 failed", "Keep the printed manifest")
}
