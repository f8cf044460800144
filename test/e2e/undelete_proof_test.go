package e2e

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

const (
	saysSafe  = "data is safe"
	saysCheck = "Check its files: nothing shows that it was protected all along."
)

// awaitNextSecond waits until the times of Kubernetes can tell what follows from what came before.
func (s *environment) awaitNextSecond() {
	s.t.Helper()
	next := time.Now().Truncate(time.Second).Add(time.Second)
	await.Eventually(s.t, "the next second has begun", func(context.Context) (bool, error) { return time.Now().After(next), nil })
}

// delayedData has the data of the PVC "data", which isn't deleted yet, and a sidecar that could prove its release.
type delayedData struct {
	*environment
	class string
	data  userData
}

func withDelayedData(t *testing.T, habits memdriver.Habits, class *fixture.ClassBuilder, args ...string) *delayedData {
	t.Helper()
	d := &delayedData{environment: withFiles(t, habits)}
	d.class = d.Class(t, class)
	d.startLeader(controllerPod, args...)
	d.data = d.createAndFill("data", d.class)
	d.awaitNextSecond()
	return d
}

func withDataDelayedForADay(t *testing.T) *delayedData {
	t.Helper()
	return withDelayedData(t, memdriver.Habits{}, classOfADay())
}

// wait deletes the PVC, and returns when the sidecar has announced the delay.
func (d *delayedData) wait() {
	d.t.Helper()
	d.release(d.data.pv)
	d.awaitPV(d.data.pv.Name, "is held", func(pv *corev1.PersistentVolume) bool {
		return shield.Has(pv) || slices.ContainsFunc(eventObjects(d.t, d.World, metav1.NamespaceDefault, pv.Name), mentioning("delay"))
	})
}

func (d *delayedData) retain() {
	d.t.Helper()
	d.awaitNextSecond()
	manual.NewWorkstation(d.t, d.World).Run("kubectl patch pv " + d.data.pv.Name + ` -p '{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}'`)
}

// wantRescue runs undelete twice, because the second run has only the receipt, and then recreates the PVC.
func (d *delayedData) wantRescue(text string) {
	d.t.Helper()
	for range 2 {
		d.wantAnswer(d.Cluster.Kubeconfig(), "undelete pv/"+d.data.pv.Name, 0, text)
	}
	d.Claim(d.t, fixture.Claim("data").Class(d.class))
	_, pv := d.Bound(d.t, "data")
	expect(d.t, pv.Name == d.data.pv.Name && len(d.deletesOf(pv)) == 0, "the old volume, and no DeleteVolume", pv.Name, d.deletesOf(d.data.pv))
	d.wantIntact(d.data)
}

// wantUsualDeletion deletes the PVC again, and waits until external-provisioner has erased its volume.
func (d *delayedData) wantUsualDeletion() {
	d.t.Helper()
	d.awaitPV(d.data.pv.Name, "has no shield", func(pv *corev1.PersistentVolume) bool { return !shield.Has(pv) })
	d.removeClaims("data")
	d.awaitDeleteCallFor(d.data.pv)
}

func TestUndeleteAfterARollback(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*testing.T) *delayedData{
		"a class": withDataDelayedForADay,
		"the flag": func(t *testing.T) *delayedData {
			t.Helper()
			return withDelayedData(t, memdriver.Habits{}, fixture.Class("c"), "--delete-delay=24h")
		},
		"an invalid delay": func(t *testing.T) *delayedData {
			t.Helper()
			d := withDataDelayedForADay(t)
			d.setDeleteDelay(d.class, "soon")
			d.passBy()
			return d
		},
		"a static PV": func(t *testing.T) *delayedData {
			t.Helper()
			d := withDataDelayedForADay(t)
			d.changePV(d.data.pv.Name, func(pv *corev1.PersistentVolume) { delete(pv.Annotations, wellknown.AnnProvisionedBy) })
			return d
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := prepare(t)
			d.wait()
			d.bringOriginalBack()
			d.wantRescue(saysSafe)
			d.wantUsualDeletion()
		})
	}
}

func TestProofOutlastsWhatHappensDuringTheDelay(t *testing.T) {
	t.Parallel()
	for name, happen := range map[string]func(*delayedData){
		"the sidecar restarts":            func(d *delayedData) { d.killIdle(); d.startLeader(controllerPod); d.passBy() },
		"the delay is extended":           func(d *delayedData) { d.setDeleteDelay(d.class, "48h"); d.awaitPromise(d.data.pv.Name, 48*time.Hour) },
		"it gets Retain":                  func(d *delayedData) { d.retain(); d.passBy() },
		"it gets Retain after a rollback": func(d *delayedData) { d.bringOriginalBack(); d.retain(); d.originalPassesBy() },
		"the original comes and goes":     func(d *delayedData) { d.bringOriginalBack()(); d.startLeader(controllerPod); d.passBy() },
		"it ends while the sidecar is down": func(d *delayedData) {
			d.killIdle()
			setReleaseTime(d.t, d.Client, d.data.pv.Name, time.Now().Add(-48*time.Hour))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := withDataDelayedForADay(t)
			d.wait()
			happen(d)
			d.wantRescue(saysSafe)
		})
	}
}

// The sidecar only removes an annotation then, and managedFields don't date that.
func TestRetainOnAStaticPVEndsItsProof(t *testing.T) {
	t.Parallel()
	d := withDataDelayedForADay(t)
	d.changePV(d.data.pv.Name, func(pv *corev1.PersistentVolume) { delete(pv.Annotations, wellknown.AnnProvisionedBy) })
	d.wait()
	d.retain()
	d.awaitNoShield(d.data.pv.Name)
	d.wantRescue(saysCheck)
}

func TestReleaseThatNobodySawHasNoProof(t *testing.T) {
	t.Parallel()
	for name, release := range map[string]func(*delayedData){
		"the sidecar is down": func(d *delayedData) { d.release(d.data.pv) },
		"an earlier release runs": func(d *delayedData) {
			o := d.inOnePod()
			o.Binary = earlierRelease(d.t, lastRelease)
			d.sidecar = sidecar.Start(d.t, o)
			d.wait()
			d.killIdle()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := withDataDelayedForADay(t)
			d.killIdle()
			release(d)
			d.startLeader(controllerPod)
			d.passBy()
			d.wantRescue(saysCheck)
		})
	}
}

// The deletion of another volume may have erased the files of all but the last of these.
func TestSharedStorageHasNoProof(t *testing.T) {
	t.Parallel()
	create := func(d *delayedData, pv *fixture.PVBuilder) {
		pvs := d.Client.CoreV1().PersistentVolumes()
		created := cluster.Create(d.t, pvs.Create, pv.Obj())
		d.cleanUp(func(ctx context.Context) error { return pvs.Delete(ctx, created.Name, metav1.DeleteOptions{}) })
	}
	inShare := func(path string) *fixture.ClassBuilder {
		return subDirClass(path).Parameter("server", "filer").Parameter("share", "/export")
	}
	for name, tc := range map[string]struct {
		habits memdriver.Habits
		class  *fixture.ClassBuilder
		add    func(*delayedData)
		want   string
	}{
		"another PV has its handle": {class: fixture.Class("c"), want: saysCheck, add: func(d *delayedData) {
			gone := fixture.Claim("twin").Namespace(d.Namespace).UID("gone").Obj()
			create(d, fixture.PV(d.Namespace).Class(d.class).ProvisionedBy(d.Driver.Name()).Handle(d.data.pv.Spec.CSI.VolumeHandle).BoundTo(gone))
			d.awaitPV(d.Namespace, "waits too", isReleased)
		}},
		"its handle is named after its PVC": {
			habits: memdriver.Habits{DirectoryParameter: "subDir", HandleIsDirectory: true}, class: subDirClass(directoryOfClaim), want: saysCheck,
		},
		"its class reuses directories": {habits: inAttributes, class: subDirClass(directoryOfClaim), want: saysCheck},
		"it is inside another volume": {habits: nested, class: inShare("k8s/${pv.metadata.name}"), want: saysCheck, add: func(d *delayedData) {
			d.createAndFill("outer", d.Class(d.t, fixture.Class("outer").Parameters(inShare("k8s").Obj().Parameters)))
		}},
		"an unrelated PV mounts the share": {habits: nested, class: inShare("${pv.metadata.name}"), want: saysSafe, add: func(d *delayedData) {
			create(d, fixture.PV(d.Namespace).Class("static").NFS("filer", "/export").Policy(corev1.PersistentVolumeReclaimRetain))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := withDelayedData(t, tc.habits, tc.class.Annotation(wellknown.AnnDeleteDelay, "24h"))
			if tc.add != nil {
				tc.add(d)
			}
			d.wait()
			d.wantRescue(tc.want)
		})
	}
}

// The driver erases the files, but its answer gets lost.
func TestTimedOutDeletionIsNeverCalledSafe(t *testing.T) {
	t.Parallel()
	delay := func(d *delayedData) {
		d.killIdle()
		d.setDeleteDelay(d.class, "24h")
		d.startLeader(controllerPod)
		d.passBy()
	}
	for name, tc := range map[string]struct {
		byOriginal bool
		react      func(*delayedData)
	}{
		"Retain":                  {false, (*delayedData).retain},
		"Retain, and a rollback":  {false, func(d *delayedData) { d.retain(); d.bringOriginalBack() }},
		"a delay":                 {false, delay},
		"a delay, and a rollback": {false, func(d *delayedData) { delay(d); d.bringOriginalBack() }},
		"the original, and Retain after a migration":  {true, func(d *delayedData) { d.startLeader(controllerPod); d.retain() }},
		"the original, and a delay after a migration": {true, delay},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := withDelayedData(t, memdriver.Habits{}, fixture.Class("c"))
			d.Driver.Add(memdriver.Rule{Method: "DeleteVolume", Key: d.data.pv.Spec.CSI.VolumeHandle, Code: codes.DeadlineExceeded, Late: true})
			stopOriginal := func() {}
			if tc.byOriginal {
				stopOriginal = d.bringOriginalBack()
			}
			d.release(d.data.pv)
			await.Eventually(t, "the files are erased", func(context.Context) (bool, error) {
				files, _ := d.Driver.Files(d.data.pv.Spec.CSI.VolumeHandle)
				return len(files) == 0, nil
			})
			stopOriginal()
			tc.react(d)

			for _, flags := range []string{"--dry-run", "", "", "--restart", "--as-claim=look"} {
				_, output := d.admin("undelete", strings.Fields("pv/"+d.data.pv.Name+" "+flags)...)
				output = strings.Join(strings.Fields(output), " ")
				warns := strings.Contains(output, saysCheck) || strings.Contains(output, "may be gone")
				expect(t, warns && !strings.Contains(output, "safe"), "a warning, and no promise", flags, output)
			}
		})
	}
}

func TestSavedManifestOfAnErasedVolumeHasNoProof(t *testing.T) {
	t.Parallel()
	d := withDataDelayedForADay(t)
	d.wait()
	ws := manual.NewWorkstation(t, d.World)
	ws.Run("kubectl get pv " + d.data.pv.Name + " -o yaml >pv.yaml")
	ws.Run("kubectl delete pv " + d.data.pv.Name)
	d.awaitDeleteCallFor(d.data.pv)

	ws.Run("kubectl create -f pv.yaml")
	d.awaitPV(d.data.pv.Name, "is released", isReleased)
	d.passBy()
	d.wantAnswer(d.Cluster.Kubeconfig(), "undelete data -o json", 0, `"checkFiles": true`)
}

func TestUndeleteAShieldedPVThatWasDeleted(t *testing.T) {
	t.Parallel()
	d := withDataDelayedForADay(t)
	d.wait()
	d.bringOriginalBack()
	manual.NewWorkstation(t, d.World).Run("kubectl delete --wait=false pv " + d.data.pv.Name)
	d.originalPassesBy()

	d.wantRescue(saysCheck)
	d.setReclaimPolicy(d.data.pv.Name, corev1.PersistentVolumeReclaimDelete)
	d.wantUsualDeletion()
}

func TestNextUndeleteRemovesTheShield(t *testing.T) {
	t.Parallel()
	d := withDataDelayedForADay(t)
	d.wait()
	d.bringOriginalBack()
	var patches atomic.Int32
	onlyReserves := interceptAPI(t, d.Cluster.Kubeconfig(), func(w http.ResponseWriter, r *http.Request) bool {
		isRefused := r.Method == http.MethodPatch && patches.Add(1) > 1
		if isRefused {
			http.Error(w, "not now", http.StatusForbidden)
		}
		return isRefused
	})
	d.wantAnswer(onlyReserves, "undelete data", 0, "explain pv/"+d.data.pv.Name)
	d.awaitPV(d.data.pv.Name, "still has the shield", shield.Has)

	d.wantRescue(saysSafe)
	d.wantUsualDeletion()
}

func TestRepairOfAVolumeThatWasOnceDoubted(t *testing.T) {
	t.Parallel()
	d := newDoubtedRescue(t)
	d.removeDelay()
	d.wantAnswer(d.kubeconfig, "undelete data --as-claim=look", 1, mayBeGone)
	claim, _ := d.Bound(t, "look")

	ws := manual.NewWorkstation(t, d.World)
	ws.Run("kubectl delete --wait=false pv/" + d.data.pv.Name)
	output := ws.Run("kubectl csi-provisioner undelete pv/" + d.data.pv.Name)
	expect(t, strings.Contains(output, saysCheck) && len(manual.Suggested(output)) == 0, "no further step but a check", output)
	repaired, pv := d.Bound(t, "look")
	expect(t, repaired.UID == claim.UID && pv.DeletionTimestamp == nil, "the same PVC on a new PV", repaired, pv)
	d.wantIntact(d.data)
}

// The manual says to save the manifests of the pod and the PVC, and to follow the printed steps.
func TestUndeleteForAPodWithoutAController(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "the resync of kube-controller-manager")
	s := withFiles(t, memdriver.Habits{})
	s.startLeader(controllerPod)
	_, stopPod := s.deleteUnderPod("data", s.Class(t, fixture.Class("c")))
	data, ws := s.fill("data", 1), manual.NewWorkstation(t, s.World)
	_, output := ws.Try("kubectl csi-provisioner undelete data -n " + s.Namespace)
	commands := manual.Suggested(output)
	if len(commands) != 2 {
		t.Fatalf("want a command for the first step and one for the last, got %q", commands)
	}

	ws.Run("kubectl get pvc/data pod/data -o yaml >saved.yaml -n " + s.Namespace)
	ws.Run(commands[0])
	stopPod()
	s.awaitClaimGone("data")
	ws.Run("kubectl create -f saved.yaml")
	ws.Run("kubectl wait --timeout=1h --for=jsonpath={.status.phase}=Lost pvc/data -n " + s.Namespace)
	for range 2 {
		wantOutput(t, ws.Run(commands[1]), saysSafe)
		s.wantBackIn("data", data)
	}
}
