package deleted

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

const attacher = "external-attacher/csi-example-com"

// The following changes are what people try first. They apply to the volume that was added last.

func attached(w *world) {
	a := &storagev1.VolumeAttachment{}
	a.Name, a.UID, a.Spec.Source.PersistentVolumeName = "of-"+w.pv.Name, types.UID("of-"+w.pv.Name), new(w.pv.Name)
	w.attachments[w.pv.Name] = []*storagev1.VolumeAttachment{a}
}

func pvFinalizer(name string) change {
	return func(w *world) { w.pv.Finalizers = append(w.pv.Finalizers, name) }
}

// finalizerRemoved adds a claim that is gone although a pod still has its volume, which has no delete delay.
func finalizerRemoved(claim string) change {
	return all(goneClaim(claim), onVolume(wellknown.AnnTemporary, "gone"), attached, pvFinalizer(attacher))
}

func claimRefRemoved(w *world) {
	w.pv.Spec.ClaimRef, w.pv.Status.Phase = nil, corev1.VolumeAvailable
	w.pv.Spec.CSI.VolumeAttributes = map[string]string{wellknown.AttributeIdentity: "1-2-" + driverName}
}

func attribute(key, value string) change {
	return func(w *world) { w.pv.Spec.CSI.VolumeAttributes[key] = value }
}

var (
	bothDeleted = all(noVolumes, heldClaim("data"), pvDeleted, pvFinalizer(attacher), attached, pod("web", "data"))
	forcedOut   = all(noVolumes, finalizerRemoved("data"), pvDeleted, pod("web", "data"), stopping)
)

// The golden file has what the user sees.
func TestUndeleteAfterOtherAttempts(t *testing.T) {
	t.Parallel()
	withoutAttacher := func(w *world) { w.pv.Finalizers = []string{wellknown.FinalizerPV} }
	detached := func(w *world) { clear(w.attachments) }
	newer := inNamespace(namespaceFacts{created: noon})
	dataAndWAL := func(wal change) change { return all(noVolumes, heldClaim("data"), wal, pod("db", "data", "wal")) }
	rescued := onVolume(wellknown.AnnUndeleted, `{"from":"data"}`)
	neverUsed := all(claimRefRemoved, attribute(wellknown.AttributeIdentity, ""))
	const tooLate, mayBeUnclaimed = "so its data may be gone. Only the storage system", "its data may be on one of the PersistentVolumes without a claimRef"
	var transcript strings.Builder
	for _, tc := range []struct {
		name                   string
		world                  change
		commands, want, saying string // want and saying are about the last command
	}{
		{"the PV is deleted too", bothDeleted, "data", "exit 1 retained+Retain", pasted},
		{"and the restart follows", bothDeleted, "data; " + pasted, "exit 0 bound", "created 31d ago"},
		{"a dry run", bothDeleted, "data --dry-run", "exit 1 retained+Retain", "has been recreated"},
		{"the PVC is gone, and the volume attached", forcedOut, "data", "exit 0 reserved+Retain", "Redeploy"},
		{"with an attacher, external-provisioner waits too", all(forcedOut, original), "data", "exit 0 reserved+Retain", "Redeploy"},
		{"our sidecar waits without an attacher", all(forcedOut, withoutAttacher), "data", "exit 0 reserved+Retain", "Redeploy"},
		{"external-provisioner may not", all(forcedOut, withoutAttacher, original), "data", "exit 1 refused", tooLate},
		{"it is detached", all(forcedOut, detached), "data", "exit 1 refused", tooLate},
		{"its deletion has begun", all(forcedOut, onVolume(wellknown.AnnDeletionBegun, "gone")), "data", "exit 1 refused", tooLate},
		{"a restart refuses", forcedOut, "data --restart", "exit 1 refused+Retain", "without --restart"},
		{"no permission to create a PV", all(bothDeleted, deny("create", "persistentvolumes")), "data", "exit 1 failed+Retain", "Don't stop any pod"},
		{"an unknown finalizer", all(bothDeleted, pvFinalizer("example.com/keep")), "data", "exit 1 failed+Retain", "finalizer example.com/keep"},
		{"a newer namespace", all(forcedOut, newer), "data", "exit 1 failed+Retain", "add --trust-namespace"},
		{"a trusted namespace", all(forcedOut, newer), "data --trust-namespace", "exit 0 reserved+Retain", "has been recreated"},
		{"a Terminating namespace", all(forcedOut, namespaceDeleted), "data", "exit 1 refused+Retain", "pv/old-data recreated"},
		{"the PV is missing", all(heldByWeb, noVolumes), "data", "exit 1 refused", "has printed its manifest"},
		{"the PV of a healthy PVC is Terminating", all(boundTo("data"), pvDeleted), "data", "exit 1 refused", `kubectl patch pv v -p`},

		{"a companion has lost its finalizer", dataAndWAL(finalizerRemoved("wal")), "data --restart", "exit 1 refused+Retain", "undelete -n team data wal"},
		{"it has a delay", dataAndWAL(goneClaim("wal")), "data --restart", "exit 1 refused+Retain", "undelete -n team data wal"},
		{"it has been recreated since", dataAndWAL(all(finalizerRemoved("wal"), boundAs("wal", "new-wal"))), pasted, "exit 1 refused+Retain", "pv/old-data wal"},
		{"it is named too", dataAndWAL(finalizerRemoved("wal")), "data wal; " + pasted, "exit 0 bound", "also need the deleted PVC wal. Redeploy"},
		{"only it is named", dataAndWAL(finalizerRemoved("wal")), "wal", "exit 0 reserved+Retain", "undelete -n team wal data"},
		{"a replica runs without its PVC", all(noVolumes, finalizerRemoved("data-db-0"), statefulSet(1)), "data-db-0", "exit 0 reserved+Retain", "Stop pod db-0"},

		{"the claimRef is removed", claimRefRemoved, "data", "exit 1 refused", mayBeUnclaimed},
		{"and the PVC is back", all(claimRefRemoved, boundAs("data", "w")), "data", "exit 1 refused", mayBeUnclaimed},
		{"and the PV is Terminating", all(claimRefRemoved, pvDeleted), "data", "exit 1 refused", mayBeUnclaimed},
		{"it was bound by the controller", all(neverUsed, onVolume(storagehelpers.AnnBoundByController, "yes")), "data", "exit 1 refused", mayBeUnclaimed},
		{"it is not a CSI volume", all(claimRefRemoved, notCSI), "data", "exit 1 refused", mayBeUnclaimed},
		{"it was never used", neverUsed, "data", "exit 1 refused", "the data is gone"},
		{"it is from another namespace", all(claimRefRemoved, attribute(wellknown.ParamClaimNamespace, "shop")), "data", "exit 1 refused", "the data is gone"},
		{"--all shows it first", all(claimRefRemoved, goneClaim("wal")), "--all", "exit 0 reserved", "Then use undelete for that PVC. Redeploy"},

		{"another PVC is gone too", goneClaim("wal"), "data", "exit 0 reserved", "PVC wal was deleted too"},
		{"a doubt", noDelay, "data", "exit 1 reserved", "Redeploy the application"},
		{"the wrong volume was rescued", all(boundTo("data"), rescued, second), "data", "exit 1 refused", "name it as pv/VOLUME"},
		{"--all leaves a recreated PVC alone", all(recreatedByWeb, goneClaim("wal")), "--all", "exit 0 reserved reserved", "is missing data, don't redeploy yet"},
		{"by hand, for all PVCs", all(dataAndWAL(recreatedClaim("wal")), pod("shell", "data"), bare), "data wal", "exit 1 retained+Retain reserved",
			"--reserve-now Then delete the PVC wal. Then stop pods db, shell"},
		{"and no restart after --reserve-now", all(dataAndWAL(recreatedClaim("wal")), pod("shell", "data"), bare), "data wal --reserve-now",
			"exit 0 reserved+Retain reserved", "To finish manually, delete the PVC wal. Then stop pods db, shell"},
		{"a pinned pod", all(heldByWeb, pinned), "data --reserve-now", "exit 0 reserved+Retain", "scale the application to zero"},
		{"an ephemeral PVC is deleted too", all(heldByWeb, withEphemeral, deleting("web-tmp")), "--all", "exit 1 retained+Retain retained+Retain", pasted + " PVC web-tmp is ephemeral"},
		{"a scale-down has left a pod behind", all(noVolumes, heldClaim("data-db-1"), ownedBy("data-db-1", "v1", "Pod", "db-1"), pod("shell", "data-db-1"), bare),
			"data-db-1", "exit 1 retained+Retain", "Then stop pod shell"},
	} {
		s := simulate(t, tc.world)
		var last strings.Builder
		got := s.transcribe(&last, tc.name, tc.commands)
		transcript.WriteString(last.String())
		if got != tc.want || !strings.Contains(oneLine(last.String()), tc.saying) {
			t.Errorf("got %q, want %q and the words %q in:%s", got, tc.want, tc.saying, last.String())
		}
		if strings.Contains(tc.commands, "--dry-run") && s.writes > 0 {
			t.Errorf("%s: %d writes", tc.name, s.writes)
		}
		for _, old := range s.world.pvs {
			if pv := s.pv(old.Name); strings.Contains(tc.want, "failed") && !cmp.Equal(pv.Finalizers, old.Finalizers) {
				t.Errorf("%s: only the finalizers %v are left", tc.name, pv.Finalizers)
			}
		}
	}
	golden.Compare(t, "testdata/habits.golden", transcript.String())
}

// A restart deletes the ephemeral PVCs of the pods that it stops, and must not report that as another accident.
func TestEphemeralPVCOfAStoppedPodIsNoAccident(t *testing.T) {
	t.Parallel()
	for name, ephemeral := range map[string]change{
		"Terminating":    all(heldClaim("old-tmp"), ownedBy("old-tmp", "v1", "Pod", "old")),
		"still attached": finalizerRemoved("old-tmp"),
	} {
		if _, output := simulate(t, heldByWeb, ephemeral).undelete("data"); strings.Contains(output, "old-tmp") {
			t.Errorf("%s: the output names it:\n%s", name, output)
		}
	}
}

// Its name and its owner are those of an ephemeral PVC, but the pod's spec shows that it is none.
func TestOrdinaryPVCThatAPodOwnsIsNotEphemeral(t *testing.T) {
	t.Parallel()
	s := simulate(t, heldByWeb, heldClaim("agent-work"), ownedBy("agent-work", "v1", "Pod", "agent"), pod("agent", "agent-work"), lingering)
	s.want("data", "exit 1 retained+Retain", "undelete -n team agent-work")
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

// The golden file is the stored format of the first creation time.
func TestRecreatedVolumeIsThePrintedManifest(t *testing.T) {
	t.Parallel()
	s := simulate(t, bothDeleted, pvFinalizer(wellknown.FinalizerPV), func(w *world) {
		w.pv.Labels, w.pv.OwnerReferences = map[string]string{"backup": "daily"}, owner("example.com/v1", "Disk", "d")
	})
	_, output := s.undelete("data")
	manifest := strings.Split(output, "\n")[1]
	golden.Compare(t, "testdata/recreated-pv.golden.json", manifest+"\n")

	got, want := s.pv("old-data"), &corev1.PersistentVolume{}
	s.check(json.Unmarshal([]byte(manifest), want))
	want.UID, want.ResourceVersion, want.CreationTimestamp, want.Status = got.UID, got.ResourceVersion, got.CreationTimestamp, got.Status
	if diff := cmp.Diff(want, got); diff != "" || got.UID == s.world.pv.UID {
		t.Errorf("the PersistentVolume with UID %s differs (-want +got):\n%s", got.UID, diff)
	}

	first := s.world.pv.CreationTimestamp.Time
	edit(s, got, func(pv *corev1.PersistentVolume) { pv.DeletionTimestamp = &pv.CreationTimestamp })()
	if report, _ := s.undelete("data"); !report.Results[0].Created.Equal(first) || s.pv("old-data").UID == got.UID {
		t.Errorf("after a second recreation, the volume was created at %s, want %s", report.Results[0].Created, first)
	}
}

func TestRecreationMeetsOtherWriters(t *testing.T) {
	t.Parallel()
	// atPatch lets something happen before the nth patch. The first sets Retain, and the second removes the finalizers.
	atPatch := func(s *simulation, n int, happen func()) {
		s.before("patch", "persistentvolumes", func() {
			if n--; n == 0 {
				happen()
			}
		})
	}
	change := func(s *simulation, change func(*corev1.PersistentVolume)) func() {
		return func() { edit(s, s.pv("old-data"), change)() }
	}
	const recreated, stopped = "exit 0 reserved+Retain", "exit 1 failed+Retain"
	for name, tc := range map[string]struct {
		prepare      func(*simulation)
		want, saying string
	}{
		"the PV goes by itself": {func(s *simulation) {
			atPatch(s, 2, change(s, func(pv *corev1.PersistentVolume) { pv.Finalizers = nil }))
		}, recreated, "recreated"},
		"the PV changes": {func(s *simulation) {
			atPatch(s, 2, change(s, func(pv *corev1.PersistentVolume) { pv.Labels = map[string]string{"new": "label"} }))
		}, recreated, "recreated"},
		"the policy returns to Delete": {func(s *simulation) {
			atPatch(s, 2, change(s, func(pv *corev1.PersistentVolume) {
				pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
			}))
		}, stopped, "no longer Retain"},
		"another run is faster": {func(s *simulation) {
			atPatch(s, 2, change(s, func(pv *corev1.PersistentVolume) { pv.UID, pv.DeletionTimestamp = "other", nil }))
		}, recreated, "recreated"},
		"the finalizers may not be removed": {func(s *simulation) {
			atPatch(s, 2, func() { s.world.errs["patch persistentvolumes"] = forbidden("persistentvolumes") })
		}, stopped, "finalizers could not be removed"},
		"the volume is detached before it has Retain": {func(s *simulation) {
			atPatch(s, 1, func() {
				s.check(s.server.Tracker().Delete(fakeapi.ResourceOf(&storagev1.VolumeAttachment{}), "", "of-old-data"))
			})
		}, "exit 1 reserved+Retain", "the data may be gone"},
		"the API server is away for a while": {func(s *simulation) { s.failCreates(50) }, recreated, "recreated"},
		"--wait ends meanwhile": {func(s *simulation) {
			atPatch(s, 1, func() { time.Sleep(time.Minute - time.Second) })
			s.failCreates(20)
		}, stopped, "pv/old-data recreated"},
		"the API server stays away": {func(s *simulation) { s.failCreates(1000) }, stopped, "create it from the printed manifest"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := simulate(t, forcedOut)
			tc.prepare(s)
			s.want("data", tc.want, tc.saying)
			if pv := s.pv("old-data"); tc.want == stopped && pv == nil && !strings.Contains(tc.saying, "manifest") {
				t.Error("the old PersistentVolume was removed")
			}
		})
	}
}

// failCreates makes the first n attempts to create a PersistentVolume fail.
func (s *simulation) failCreates(n int) {
	s.before("create", "persistentvolumes", func() {
		s.world.errs["create persistentvolumes"] = nil
		if n--; n >= 0 {
			s.world.errs["create persistentvolumes"] = apierrors.NewInternalError(errors.New("etcd is away"))
		}
	})
}

// Any pod can stop while the first PersistentVolume is being recreated.
func TestAllVolumesGetRetainBeforeOneIsRecreated(t *testing.T) {
	t.Parallel()
	s := simulate(t, bothDeleted, heldClaim("wal"), pvDeleted, pod("other", "wal"))
	s.before("create", "persistentvolumes", func() {
		if wal := s.pv("old-wal"); wal != nil && wal.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimRetain {
			t.Error("a PersistentVolume is recreated while another one lacks Retain")
		} else if wal != nil && wal.DeletionTimestamp != nil {
			edit(s, wal, func(pv *corev1.PersistentVolume) { pv.Finalizers = nil })()
		}
	})
	s.want("data wal", "exit 1 retained+Retain retained+Retain", "pv/old-wal recreated")
}

func TestRecreationSucceedsWithoutTheManagedFields(t *testing.T) {
	t.Parallel()
	s := simulate(t, bothDeleted)
	s.before("create", "persistentvolumes", func() {
		s.world.errs["list persistentvolumes"] = apierrors.NewInternalError(errors.New("etcd is away"))
	})
	if _, output := s.undelete("data"); !strings.Contains(output, "may conflict") || !strings.Contains(output, "pv/old-data recreated") {
		t.Errorf("want a warning and a recreated PersistentVolume in:\n%s", output)
	}
}

func TestWayOutOfAStuckDeletion(t *testing.T) {
	t.Parallel()
	marked := onVolume(wellknown.AnnDeletionBegun, "gone")
	s := simulate(t, marked, retained)
	s.want("data", "exit 1 refused", "remove that annotation from the PersistentVolume, and run undelete again")

	edit(s, s.pv("v"), func(pv *corev1.PersistentVolume) { delete(pv.Annotations, wellknown.AnnDeletionBegun) })()
	s.want("data", "exit 0 reserved", checkFilesAdvice)
}

// The sidecar would go on calling the driver, so the volume could be erased right after the user's check.
func TestMarkMustStayWithoutRetain(t *testing.T) {
	t.Parallel()
	_, output := simulate(t, onVolume(wellknown.AnnDeletionBegun, "gone")).undelete("data")
	if strings.Contains(output, "remove") {
		t.Errorf("it advises removing the mark:\n%s", output)
	}
}
