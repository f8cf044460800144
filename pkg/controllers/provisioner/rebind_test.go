package provisioner

import (
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// The tests of this file play kube-controller-manager themselves. Those of test/e2e have the real one.

// deadline is the end of the delay of the volume "old". The clock of a bubble starts in the year 2000.
const deadline = "2000-01-01T01:00:00Z"

func rebindingClass() *fixture.ClassBuilder {
	return fixture.Class("fast").UID("class-1").Provisioner(driverName).
		Annotation(wellknown.AnnRebind, "true").Annotation(wellknown.AnnDeleteDelay, "1h")
}

// withEarlierVolume runs the test with a class that rebinds, and the released volume "old" of a claim "data".
func withEarlierVolume(t *testing.T, edit func(*setup), test func(t *testing.T, w *world)) {
	t.Helper()
	inWorld(t, edit, func(t *testing.T, w *world) {
		t.Helper()
		w.put(rebindingClass().Obj())
		w.leave("old")
		test(t, w)
	})
}

// leave adds a volume that a claim "data" has just released.
func (w *world) leave(name string) {
	pv := fixture.PV(name).ProvisionedBy(driverName).Class("fast").BoundTo(fixture.Claim("data").UID("claim-of-" + name).Obj()).Obj()
	pv.Status = phaseNow(corev1.VolumeReleased)
	w.put(pv)
	w.pass(time.Second)
}

func phaseNow(phase corev1.PersistentVolumePhase) corev1.PersistentVolumeStatus {
	return corev1.PersistentVolumeStatus{Phase: phase, LastPhaseTransitionTime: new(metav1.Now())}
}

func (w *world) changeOld(edit func(*corev1.PersistentVolume)) {
	pv := w.pv("old")
	edit(pv)
	w.put(pv)
	w.pass(time.Second)
}

func (w *world) moveOldTo(host string) {
	w.changeOld(func(pv *corev1.PersistentVolume) {
		pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
			MatchExpressions: []corev1.NodeSelectorRequirement{{Key: "host", Operator: corev1.NodeSelectorOpIn, Values: []string{host}}},
		}}}}
	})
}

// returning returns the claim "data" before Kubernetes has named the provisioner on it.
func returning() *fixture.ClaimBuilder { return fixture.Claim("data").UID("uid-of-data").Class("fast") }

func (w *world) apply(claim *fixture.ClaimBuilder) {
	w.put(claim.Obj())
	w.pass(time.Second)
}

func (w *world) optOut() {
	w.change("data", func(claim *corev1.PersistentVolumeClaim) { claim.Annotations[wellknown.AnnRebind] = "false" })
	w.pass(time.Second)
}

// bindDataTo makes the writes of kube-controller-manager, one at a time.
func (w *world) bindDataTo(pvName string) {
	w.phase(pvName, corev1.VolumeBound)
	w.pass(time.Second)
	w.change("data", func(claim *corev1.PersistentVolumeClaim) { claim.Spec.VolumeName = pvName })
	w.pass(time.Second)
	w.change("data", func(claim *corev1.PersistentVolumeClaim) { claim.Status.Phase = corev1.ClaimBound })
	w.pass(time.Second)
}

// reserveSpare reserves the Available volume "spare" for the claim, as the binder or the scheduler does.
func (w *world) reserveSpare() {
	w.put(fixture.PV("spare").ProvisionedBy(driverName).Class("fast").BoundTo(w.live("data")).Phase(corev1.VolumeAvailable).
		Annotation(storagehelpers.AnnBoundByController, "yes").Obj())
	w.pass(time.Second)
}

// wantGiven fails the test unless the sidecar has given the claim "old", "new" or "nothing", and "old" is intact.
func (w *world) wantGiven(want string) {
	w.Helper()
	if len(w.driver.deleteCalls()) > 0 {
		w.Fatalf("deleted: %v", w.driver.deleteCalls())
	}
	gotOld, gotNew := w.pv("old").Spec.ClaimRef.UID == w.live("data").UID, w.pv("pvc-"+string(w.live("data").UID)) != nil
	if gotOld != (want == "old") || gotNew != (want == "new") {
		w.Fatalf("the claim has the old volume: %t, a new one: %t; want %s. Events: %q", gotOld, gotNew, want, w.events.having())
	}
}

func (w *world) wantTold(times int, words ...string) {
	w.Helper()
	if got := len(w.events.having(words...)); got != times {
		w.Errorf("%d events have %q, want %d: %q", got, words, times, w.events.having())
	}
}

func (w *world) wantFailure(words ...string) {
	w.Helper()
	if len(w.events.having(append(words, "Warning ProvisioningFailed")...)) == 0 {
		w.Errorf("no failure has %q: %q", words, w.events.having())
	}
}

func (w *world) wantRebinds(rebound, passedOver float64) {
	w.Helper()
	for result, want := range map[string]float64{"rebound": rebound, "passed_over": passedOver} {
		if got := counted(w.T, w.c.metrics.rebinds.WithLabelValues(result)); got != want {
			w.Errorf("%s is counted %v times, want %v", result, got, want)
		}
	}
}

// expectReads returns a function that checks the number of reads since this call.
func (w *world) expectReads() (want func(int32)) {
	var reads atomic.Int32
	w.api.failing(func(verb, resource, _ string) error {
		if (verb == "get" || verb == "list") && resource != "leases" {
			reads.Add(1)
		}
		return nil
	})
	return func(want int32) {
		w.Helper()
		if got := reads.Load(); got != want {
			w.Errorf("%d reads, want %d", got, want)
		}
	}
}

func (w *world) answerWith(err error, request string) {
	w.api.failing(func(verb, resource, _ string) error {
		if verb+" "+resource == request {
			return err
		}
		return nil
	})
}

func TestRebindFollowsTheBinderWithThreeReads(t *testing.T) {
	withEarlierVolume(t, nil, func(t *testing.T, w *world) {
		w.moveOldTo("here")
		w.phase("old", corev1.VolumeBound)
		wantReads := w.expectReads()
		w.apply(returning().For(driverName))
		w.pass(30 * time.Second)
		w.wantTold(1, "WaitForEarlierVolume", "not released")
		wantReads(0)

		w.phase("old", corev1.VolumeReleased)
		for range 5 { // The binder is busy with other volumes, which shows that the watch works.
			w.put(fixture.PV("other").Driver(driverName).Phase(corev1.VolumeAvailable).Obj())
			w.pass(45 * time.Second)
		}
		w.wantGiven("old")
		w.wantTold(0, "VolumeRebound")
		w.wantRebinds(0, 0)

		w.bindDataTo("old")
		w.pass(2 * resync)
		w.wantTold(1, "VolumeRebound", "old")
		w.wantTold(0, "Warning")
		w.wantRebinds(1, 0)
		wantReads(3)
		if w.c.rebinder.Watches("uid-of-data") {
			t.Error("the bound claim is still remembered")
		}
	})
}

func TestRebindOutlastsAStuckWatch(t *testing.T) {
	withEarlierVolume(t, nil, func(_ *testing.T, w *world) {
		w.phase("old", corev1.VolumeBound)
		w.apply(returning().For(driverName))
		w.api.lag(true)
		w.phase("old", corev1.VolumeReleased)
		w.pass(time.Minute)
		w.wantGiven("old")
	})
}

func TestRebindNoticesAChangeWhileItWaits(t *testing.T) {
	t.Run("of the opt-out", func(t *testing.T) {
		withEarlierVolume(t, nil, func(_ *testing.T, w *world) {
			w.phase("old", corev1.VolumeBound)
			w.apply(returning().For(driverName))
			w.pass(70 * time.Second)
			w.optOut()
			w.wantGiven("new")
		})
	})
	t.Run("of the volume", func(t *testing.T) {
		withEarlierVolume(t, nil, func(_ *testing.T, w *world) {
			w.apply(returning().For(driverName))
			w.changeOld(func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef = nil })
			if w.pv("pvc-uid-of-data") == nil {
				w.Error("the claim still waits for a volume that was taken from it")
			}
		})
	})
}

func TestRebindLetsAnAvailableVolumeWin(t *testing.T) {
	withEarlierVolume(t, nil, func(_ *testing.T, w *world) {
		w.apply(returning())
		w.wantGiven("nothing")
		w.reserveSpare()
		w.bindDataTo("spare")
		w.wantTold(1, "Warning VolumeNotRebound", "PersistentVolume old", deadline)
		w.wantTold(0, "latest")
		w.wantTold(0, "VolumeRebound")
		w.wantRebinds(0, 1)
	})
}

func TestRebindRacesTheScheduler(t *testing.T) {
	for winner, warnings := range map[string]int{"old": 0, "spare": 1} {
		t.Run(winner, func(t *testing.T) {
			withEarlierVolume(t, nil, func(_ *testing.T, w *world) {
				w.put(rebindingClass().WaitForFirstConsumer().Obj())
				w.apply(returning())
				w.wantGiven("old")
				w.reserveSpare()
				w.bindDataTo(winner)
				w.wantTold(warnings, "VolumeNotRebound")
				w.wantTold(1-warnings, "VolumeRebound")
			})
		})
	}
}

func TestRebindRemovesTheSelectedNode(t *testing.T) {
	for name, tc := range map[string]struct {
		mode                 func(*setup)
		host, selected, want string
	}{
		"with node affinity":       {nil, "here", "here", ""},
		"but not without":          {nil, "", "there", "there"},
		"in node deployment":       {onNode, "here", "there", ""},
		"but not the volume's own": {onNode, "here", "here", "here"},
	} {
		t.Run(name, func(t *testing.T) {
			withEarlierVolume(t, tc.mode, func(t *testing.T, w *world) {
				if tc.host != "" {
					w.moveOldTo(tc.host)
				}
				w.put(rebindingClass().WaitForFirstConsumer().Obj())
				w.apply(returning().SelectedNode(tc.selected))
				w.answerWith(errors.New("no answer"), "update persistentvolumeclaims")
				w.bindDataTo("old")
				w.api.failing(nil)
				w.pass(time.Minute)
				if got := w.live("data").Annotations[wellknown.AnnSelectedNode]; got != tc.want {
					t.Errorf("the selected node is %q, want %q", got, tc.want)
				}
				w.wantTold(1, "VolumeRebound")
			})
		})
	}
}

func TestRebindIsLeftToTheNodeOfTheVolume(t *testing.T) {
	withEarlierVolume(t, onNode, func(_ *testing.T, w *world) {
		w.moveOldTo("there")
		wantReads := w.expectReads()
		w.apply(returning().For(driverName))
		wantReads(0)
		w.pass(time.Minute)
		w.wantGiven("nothing")
		w.wantFailure("Start that sidecar", "rebind=false")
	})
}

func TestRebindWaitsForAVolumeThatWasRestoredIntoTheNamespace(t *testing.T) {
	for _, phase := range []corev1.PersistentVolumePhase{corev1.VolumeReleased, corev1.VolumeBound} {
		t.Run(string(phase), func(t *testing.T) {
			withEarlierVolume(t, nil, func(_ *testing.T, w *world) {
				w.put(&corev1.Namespace{Name: "default", CreationTimestamp: metav1.Now()})
				w.leave("empty")
				w.changeOld(func(pv *corev1.PersistentVolume) { pv.Status = phaseNow(phase) })
				w.apply(returning().For(driverName))
				w.pass(2 * time.Hour)
				w.wantGiven("nothing")
				w.wantFailure("kubectl patch pv old", "uid-of-data", "pvc data "+wellknown.AnnRebind+"=false")

				// The opt-out is copied, or the next claim would wait again.
				w.put(rebindingClass().Annotation(wellknown.AnnDeleteDelay, "24h").Obj())
				w.pass(time.Second)
				w.optOut()
				w.wantGiven("new")
				w.remove(w.live("data"))
				w.api.vanish("persistentvolumes//pvc-uid-of-data")
				w.apply(returning().UID("next").For(driverName))
				w.wantGiven("new")
			})
		})
	}
}

func TestRebindOffersAVolumeAgainThatWasRestoredByHand(t *testing.T) {
	withEarlierVolume(t, nil, func(_ *testing.T, w *world) {
		w.apply(returning().For(driverName).Annotation(wellknown.AnnRebind, "False"))
		w.wantGiven("new")
		w.remove(w.live("data"))
		w.phase("pvc-uid-of-data", corev1.VolumeReleased)
		w.changeOld(func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.UID = "restored-by-hand" })
		w.apply(returning().UID("next").For(driverName))
		w.wantFailure("choose", "old (", "pvc-uid-of-data (")
	})
}

func TestRebindLeavesOutAClaimThatIsFilledFromElsewhere(t *testing.T) {
	for name, tc := range map[string]struct {
		claim *fixture.ClaimBuilder
		want  string
	}{
		"Velero":         {returning().Label("velero.io/restore-name", "r"), "new"},
		"Trident clone":  {returning().Annotation("trident.netapp.io/cloneFromPVC", "other"), "new"},
		"Trident import": {returning().Annotation("trident.netapp.io/importOriginalName", "v"), "new"},
		"populator":      {returning().From("volsync.backube", "ReplicationDestination", "r"), "nothing"},

		"Trident snapshot":  {returning().Annotation("trident.netapp.io/cloneFromSnapshot", "s"), "new"},
		"KubeVirt source":   {returning().Annotation("cdi.kubevirt.io/storage.import.source", "http"), "new"},
		"KubeVirt endpoint": {returning().Annotation("cdi.kubevirt.io/storage.import.endpoint", "https://example.com/disk"), "new"},
		"KubeVirt clone":    {returning().Annotation("k8s.io/CloneRequest", "images/golden"), "new"},
		"KubeVirt upload":   {returning().Annotation("cdi.kubevirt.io/storage.upload.target", ""), "new"},
	} {
		t.Run(name, func(t *testing.T) {
			withEarlierVolume(t, nil, func(_ *testing.T, w *world) {
				w.leave("last")
				w.apply(tc.claim.For(driverName))
				w.wantGiven(tc.want)
				w.reserveSpare()
				w.bindDataTo("spare")
				w.wantTold(1, "VolumeNotRebound")
				w.wantTold(1, "Warning VolumeNotRebound", "PersistentVolume last", "2000-01-01T01:00:01Z")
				w.wantRebinds(0, 1)
			})
		})
	}
}

func TestRebindWarnsARestoredClaimInARecreatedNamespace(t *testing.T) {
	withEarlierVolume(t, nil, func(_ *testing.T, w *world) {
		w.put(&corev1.Namespace{Name: "default", CreationTimestamp: metav1.Now()})
		w.apply(returning().For(driverName).Label("velero.io/restore-name", "r"))
		w.wantGiven("new")
		w.wantTold(1, "Warning VolumeNotRebound", "PersistentVolume old", deadline)
	})
}

// The cache keeps little of a claim that names no provisioner, and the deleter judges by that.
func TestRebindHoldsNoVolumeForARestoredClaim(t *testing.T) {
	for name, claim := range map[string]*fixture.ClaimBuilder{
		"Velero":   returning().Label("velero.io/restore-name", "r"),
		"Trident":  returning().Annotation("trident.netapp.io/cloneFromSnapshot", "s"),
		"KubeVirt": returning().Annotation("cdi.kubevirt.io/storage.upload.target", ""),
	} {
		t.Run(name, func(t *testing.T) {
			withEarlierVolume(t, nil, func(t *testing.T, w *world) {
				w.apply(claim)
				w.pass(2 * time.Hour)
				if w.pv("old") != nil {
					t.Error("the volume is kept for a claim that cannot get it")
				}
			})
		})
	}
}

func TestRebindServesAClaimThatNamesItsVolume(t *testing.T) {
	withEarlierVolume(t, nil, func(_ *testing.T, w *world) {
		w.leave("other")
		w.end()
		saved := returning().Volume("old").FromSnapshot("gone").Label("velero.io/restore-name", "r").Obj()
		saved.Status.Phase = corev1.ClaimLost
		w.put(saved)
		w.start()
		w.pass(2 * time.Hour)
		if len(w.driver.deleteCalls()) != 1 || w.pv("old").Spec.ClaimRef.UID == saved.UID {
			w.Fatalf("want the named volume held and not rebound; deleted: %v", w.driver.deleteCalls())
		}
		w.wantFailure("a file restore would overwrite", "kubectl label -n default pvc data velero.io/restore-name-")
		w.change("data", func(claim *corev1.PersistentVolumeClaim) { claim.Labels = nil })
		w.pass(time.Second)
		if w.pv("old").Spec.ClaimRef.UID != saved.UID {
			w.Fatal("removing the label has not ended the wait")
		}
		w.bindDataTo("old")
		w.wantTold(1, "VolumeRebound")
	})
}

func TestRebindFindsAVolumeThatTheCacheLacks(t *testing.T) {
	withEarlierVolume(t, nil, func(_ *testing.T, w *world) {
		pv := w.pv("old")
		w.api.vanish("persistentvolumes//old")
		w.api.putUnseen(pv)
		w.apply(returning().UID("claim-of-old").For(driverName).Bound("old"))
		w.remove(w.live("data"))
		w.pass(time.Second)
		w.apply(returning().For(driverName).UID("takes-the-spare").Volume("spare"))
		w.reserveSpare()
		w.bindDataTo("spare")
		w.wantTold(1, "VolumeNotRebound", "PersistentVolume old")

		w.remove(w.live("data"))
		w.pass(time.Second)
		w.api.vanish("persistentvolumes//spare")
		w.apply(returning().For(driverName))
		w.wantGiven("old")
	})
}

func TestRebindWithoutARightHasAWayOut(t *testing.T) {
	for _, right := range []string{"get namespaces", "patch persistentvolumes"} {
		t.Run(right, func(t *testing.T) {
			withEarlierVolume(t, nil, func(_ *testing.T, w *world) {
				w.answerWith(apierrors.NewForbidden(corev1.Resource("any"), "", errors.New("no")), right)
				w.api.denied = map[string]bool{"patch": right == "patch persistentvolumes"}
				w.apply(returning().For(driverName))
				w.wantGiven("nothing")
				w.wantFailure(right, "rebind=false", "check deploy/NAME -n NAMESPACE --print-rights")
				w.optOut()
				w.wantGiven("new")
			})
		})
	}
}

func TestRebindBlamesNoPermissionForAWebhook(t *testing.T) {
	withEarlierVolume(t, nil, func(_ *testing.T, w *world) {
		w.answerWith(apierrors.NewForbidden(corev1.Resource("any"), "", errors.New("a webhook says no")), "patch persistentvolumes")
		w.apply(returning().For(driverName))
		w.wantFailure("a webhook says no", "rebind=false")
		w.wantTold(0, "permission")
	})
}

func TestRebindIsRepeatedAfterAnError(t *testing.T) {
	for request, err := range map[string]error{
		"get persistentvolumes":   errors.New("no answer"),
		"patch persistentvolumes": apierrors.NewConflict(corev1.Resource("persistentvolumes"), "old", errors.New("changed")),
	} {
		t.Run(request, func(t *testing.T) {
			withEarlierVolume(t, nil, func(_ *testing.T, w *world) {
				w.answerWith(err, request)
				w.apply(returning().For(driverName))
				w.wantGiven("nothing")
				w.api.failing(nil)
				w.pass(10 * time.Second)
				w.wantGiven("old")
			})
		})
	}
}

func TestRebindSkipsAnEmptyVolumeThatWasNeverBound(t *testing.T) {
	t.Parallel()
	retaining := rebindingClass().Parameter("path", olderPath).Policy(corev1.PersistentVolumeReclaimRetain)
	for name, tc := range map[string]struct {
		class        *fixture.ClassBuilder
		response     answer
		isClone      bool
		downtime     time.Duration
		wantExcluded bool
	}{
		"empty":                     {class: rebindingClass(), wantExcluded: true},
		"the class does not rebind": {class: plainClass().UID("class-1")},
		"a clone":                   {class: rebindingClass(), isClone: true},
		"unattended":                {class: rebindingClass(), downtime: time.Hour},
		"it may be older":           {class: retaining, response: olderVolume},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.put(tc.class.Obj())
				w.origin("source")
				w.pass(0) // A late event of the class would end the claim's backoff.
				w.driver.answers(away, tc.response)
				if tc.isClone {
					w.clone("c", "source")
				} else {
					w.claim("c")
				}
				w.pass(0)

				w.die()
				w.remove(w.live("c"))
				w.pass(tc.downtime)
				w.start()
				w.pass(time.Minute)

				pv := w.pv(pvOfC)
				if got := rebind.Excluded(pv); got != tc.wantExcluded {
					t.Errorf("the volume is excluded: %t", got)
				}
				pv.Spec.ClaimRef.UID = "another"
				if rebind.Excluded(pv) {
					t.Error("the volume stays excluded after it was given to another claim")
				}
			})
		})
	}
}

// withBackups runs the test beside that many retained volumes of the claim "data", the newest last.
func withBackups(t *testing.T, count int, test func(t *testing.T, w *world, backups []string)) {
	t.Helper()
	inWorld(t, nil, func(t *testing.T, w *world) {
		t.Helper()
		w.put(rebindingClass().Obj())
		var backups []string
		for i := range count {
			name := fmt.Sprint("backup-", i)
			pv := fixture.PV(name).ProvisionedBy(driverName).Class("fast").Policy(corev1.PersistentVolumeReclaimRetain).
				BoundTo(fixture.Claim("data").UID("claim-of-" + name).Obj()).Obj()
			pv.Finalizers = nil
			pv.Status = phaseNow(corev1.VolumeReleased)
			w.put(pv)
			w.pass(time.Second)
			backups = append(backups, name)
		}
		test(t, w, backups)
	})
}

// restored returns the claim "data" with a data source.
func restored() *fixture.ClaimBuilder {
	return returning().From("backup.example.com", "Backup", "hourly").For(driverName)
}

func TestRestoreReadsOnlyTheNewestEarlierVolumes(t *testing.T) {
	for _, count := range []int{10, 100} {
		t.Run(strconv.Itoa(count), func(t *testing.T) {
			withBackups(t, count, func(_ *testing.T, w *world, backups []string) {
				wantReads := w.expectReads()
				w.apply(restored())
				wantReads(4) // These are three PVs and the claim.
				w.wantTold(1, "VolumeNotRebound", backups[count-1])
			})
		})
	}
}

func TestRestoreIsWarnedOfAVolumeBehindManyThatOptOut(t *testing.T) {
	withBackups(t, 10, func(_ *testing.T, w *world, backups []string) {
		for _, name := range backups[2:] {
			pv := w.pv(name)
			pv.Annotations[wellknown.AnnRebind] = rebind.Never
			w.put(pv)
		}
		w.pass(time.Second)

		w.apply(restored())
		w.wantTold(1, "VolumeNotRebound", backups[1])
	})
}

func TestRestoreWaitsForAnOldVolumeThatIsReservedForIt(t *testing.T) {
	withBackups(t, 10, func(_ *testing.T, w *world, backups []string) {
		pv := w.pv(backups[0])
		pv.Spec.ClaimRef.UID = ""
		w.put(pv)
		w.pass(time.Second)

		w.apply(restored())
		w.pass(time.Minute)
		w.wantTold(1, "WaitForEarlierVolume", backups[0])
	})
}

func TestRestoreThatOptsOutMarksAllEarlierVolumes(t *testing.T) {
	withBackups(t, 10, func(t *testing.T, w *world, backups []string) {
		// The cache gets only the version without the annotation.
		w.api.lag(true)
		w.put(restored().Obj())
		w.optOut()
		w.api.showNext()
		w.pass(time.Second)

		for _, name := range backups {
			if !rebind.Excluded(w.pv(name)) {
				t.Errorf("%s is still offered to the next claim", name)
			}
		}
	})
}
