package deleted

import (
	"errors"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

const repair = "pv/old-data"

var onlyPVDeleted = all(noVolumes, healthy("data"), pvDeleted, pvFinalizer(attacher), attached, pod("web", "data"))

func ofCarina(w *world) { w.pv.Spec.CSI.Driver = "carina.storage.io" }

// The golden file has what the user sees.
func TestRepair(t *testing.T) {
	t.Parallel()
	var transcript strings.Builder
	for _, tc := range []struct {
		name           string
		world          change
		commands, want string // want is about the last command
		recreates      bool
	}{
		{"a running pod", all(), repair, "exit 0 bound+Retain", true},
		{"a second run", retained, repair + "; " + repair, "exit 0 bound", true},
		{"a namespace that is newer than the volume", inNamespace(namespaceFacts{created: noon}), repair, "exit 0 bound+Retain", true},
		{"no permission to patch the PVC", deny("patch", "persistentvolumeclaims"), repair, "exit 0 bound+Retain", true},
		{"beside a wrong name", all(), repair + " typo", "exit 1 bound+Retain refused", true},
		{"the binder is down", binderDown, repair + "; " + repair, "exit 1 failed", true},
		{"the name of the PVC afterwards", all(), repair + "; data", "exit 1 refused", true},

		{"a dry run", all(), repair + " --dry-run", "exit 0 bound+Retain", false},
		{"no permission to create a PV", deny("create", "persistentvolumes"), repair, "exit 1 failed+Retain", false},
		{"an unknown finalizer", pvFinalizer("example.com/keep"), repair, "exit 1 failed+Retain", false},
		{"two volumes of one PVC", all(second, func(w *world) { w.pv = w.pvs[0] }), repair + " pv/w", "exit 1 refused+Retain refused+Retain", false},
		{"Mayastor", ofMayastor, repair, "exit 1 refused", false},
		{"Carina", ofCarina, repair, "exit 1 refused", false},
		{"the name of the PVC", all(), "data", "exit 1 refused", false},
		{"--restart", all(), repair + " --restart", "exit 1 refused", false},
		{"--as-claim", all(), repair + " --as-claim=other", "exit 1 refused", false},
	} {
		s := simulate(t, onlyPVDeleted, tc.world)
		if got := s.transcribe(&transcript, tc.name, tc.commands); got != tc.want {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
		if recreated := s.pv("old-data").UID != s.world.pv.UID; recreated != tc.recreates {
			t.Errorf("%s: the PV was recreated: %t, want %t", tc.name, recreated, tc.recreates)
		}
		if len(s.deletions) > 0 {
			t.Errorf("%s: it has deleted %v", tc.name, s.deletions)
		}
	}
	golden.Compare(t, "testdata/repair.golden", transcript.String())
}

func TestCarinaVolumeOfADeletedPVCIsStillRescued(t *testing.T) {
	t.Parallel()
	simulate(t, bothDeleted, ofCarina).want("data", "exit 1 retained+Retain", "has been recreated")
}

func TestRepairRemovesNoOtherPVOnceOneIsMissing(t *testing.T) {
	t.Parallel()
	s := simulate(t, onlyPVDeleted, healthy("wal"), pvDeleted)
	s.failCreates(1000)
	s.want(repair+" pv/old-wal", "exit 1 failed+Retain failed+Retain", "another one could not be created again")
	if s.pv("old-wal") == nil {
		t.Error("the second PV was removed")
	}
}

func (s *simulation) setPhase(claim string, phase corev1.PersistentVolumeClaimPhase) {
	edit(s, s.claim(claim), func(claim *corev1.PersistentVolumeClaim) { claim.Status.Phase = phase })()
}

func TestRepairChangesALostPVCUntilItIsBound(t *testing.T) {
	t.Parallel()
	s := simulate(t, onlyPVDeleted)
	s.before("create", "persistentvolumes", func() { s.setPhase("data", corev1.ClaimLost) })
	s.want(repair, "exit 1 failed+Retain", "has not been seen to bind")

	values := map[string]bool{}
	s.before("patch", "persistentvolumeclaims", func() {
		values[s.claim("data").Annotations[annResync]] = true
		if len(values) == 3 {
			s.setPhase("data", corev1.ClaimBound)
		}
	})
	s.want(repair, "exit 0 bound", "is repaired")
	if metav1.HasAnnotation(s.claim("data").ObjectMeta, annResync) {
		t.Error("the PVC keeps the annotation")
	}
}

func TestRepairMeetsOtherWriters(t *testing.T) {
	t.Parallel()
	removeClaim := func(s *simulation) {
		edit(s, s.claim("data"), func(claim *corev1.PersistentVolumeClaim) {
			claim.DeletionTimestamp = &metav1.Time{Time: noon}
			claim.Finalizers = nil
		})()
	}
	deletePV := func(s *simulation) {
		edit(s, s.pv("old-data"), func(pv *corev1.PersistentVolume) { pv.DeletionTimestamp = &metav1.Time{Time: noon} })()
	}
	loseClaim := func(s *simulation) { s.setPhase("data", corev1.ClaimLost) }
	for name, tc := range map[string]struct {
		verb, resource string
		happen         func(*simulation)
		want, saying   string
	}{
		"the PVC goes while the PV is missing": {"create", "persistentvolumes", removeClaim, "exit 0 reserved+Retain", "Redeploy"},
		"the PVC goes during the wait":         {"patch", "persistentvolumeclaims", removeClaim, "exit 0 reserved+Retain", "Redeploy"},
		"the PVC becomes Lost late":            {"patch", "persistentvolumeclaims", loseClaim, "exit 1 failed+Retain", "Keep the PVC"},
		"the PV is deleted again":              {"patch", "persistentvolumeclaims", deletePV, "exit 1 failed+Retain", "deleted again"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := simulate(t, onlyPVDeleted)
			s.before(tc.verb, tc.resource, sync.OnceFunc(func() { tc.happen(s) }))
			s.want(repair, tc.want, tc.saying)
		})
	}
}

func TestRepairBindsANewcomerThatOnlyNamesThePVC(t *testing.T) {
	t.Parallel()
	s := simulate(t, onlyPVDeleted)
	s.takeName(claimedBy(corev1.ObjectReference{Namespace: "team", Name: "data"}))
	s.want(repair, "exit 0 bound+Retain", "is repaired")
}

// The sidecar removes its finalizer as soon as the PV has Retain, so the command often has to read it again.
func TestPendingExpansionSurvivesAConflict(t *testing.T) {
	t.Parallel()
	s := simulate(t, onlyPVDeleted, retained, binderDown, func(w *world) {
		w.claim("data").Status.Capacity = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Mi")}
	})
	s.before("patch", "persistentvolumes", sync.OnceFunc(func() {
		edit(s, s.pv("old-data"), func(pv *corev1.PersistentVolume) { pv.Finalizers = []string{attacher} })()
	}))

	s.want(repair, "exit 1 failed", `"`+annPreResize+`":"1Mi"`)
	if got := s.pv("old-data").Annotations[annPreResize]; got != "1Mi" {
		t.Errorf("the new PV has the earlier capacity %q, want 1Mi", got)
	}
}

func TestEarlierRepairHidesNoDoubt(t *testing.T) {
	t.Parallel()
	s := simulate(t, boundTo("data"),
		onVolume(wellknown.AnnFirstCreated, "2020-01-01T00:00:00Z"), onVolume(wellknown.AnnUndeleted, `{"from":"data","to":"data"}`))
	s.want("pv/v", "exit 1 bound", "the data may be gone")
}

func TestRepairThatGotRetainLateIsNoRecreation(t *testing.T) {
	t.Parallel()
	s := simulate(t, onlyPVDeleted)
	next := errors.New("etcd is away")
	s.before("patch", "persistentvolumes", func() {
		s.world.errs["patch persistentvolumes"] = next
		next = nil
	})
	s.want(repair, "exit 1 failed+Retain", "was not recreated")
	s.want(repair, "exit 0 bound", "is repaired")
}

func TestRepairAnnotatesOnlyAnAttachmentWithAnError(t *testing.T) {
	t.Parallel()
	for _, failure := range []*storagev1.VolumeError{nil, {Message: "PersistentVolume is marked for deletion"}} {
		s := simulate(t, onlyPVDeleted, func(w *world) { w.attachments["old-data"][0].Status.AttachError = failure })
		s.want(repair, "exit 0 bound+Retain", "is repaired")
		if annotations := stored[*storagev1.VolumeAttachment](s)[0].Annotations; (annotations[annRetry] != "") != (failure != nil) {
			t.Errorf("with the error %v, the VolumeAttachment has the annotations %v", failure, annotations)
		}
	}
}

func TestRepairBlamesOnlyTheWebhookThatRevertsRetain(t *testing.T) {
	t.Parallel()
	s := simulate(t, onlyPVDeleted)
	s.server.PrependReactor("patch", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
		return true, s.pv("old-data").DeepCopy(), nil
	})

	_, output := s.undelete(repair)
	if text := oneLine(output); !strings.Contains(text, "mutating webhook") || strings.Contains(text, "changed while") {
		t.Errorf("want the webhook as the only cause in:\n%s", output)
	}
}
