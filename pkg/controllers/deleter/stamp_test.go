package deleter

import (
	"encoding/json"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func stamped(b *fixture.PVBuilder, ago time.Duration) *fixture.PVBuilder {
	return b.Annotation(wellknown.AnnDeletionSent, time.Now().Add(-ago).UTC().Format(time.RFC3339))
}

func (w *world) sharedDirectory() provisioning.BackingVolume {
	return w.controller.reader.VolumeOf(inDirectory(released("new")))
}

// wantHold checks how much longer a PVC of the shared directory waits.
func (w *world) wantHold(want time.Duration) {
	w.Helper()
	if want > 0 {
		if w.pass(want - time.Second); w.waitsFor(w.sharedDirectory()) == "" {
			w.Errorf("a PVC of the directory waits for less than %s", want)
		}
		w.pass(time.Second)
	}
	if w.waitsFor(w.sharedDirectory()) != "" {
		w.Errorf("a PVC of the directory waits for more than %s", want)
	}
}

func TestOnlyAVolumeThatANewClaimCanGetIsStamped(t *testing.T) {
	t.Parallel()
	ownDirectory := released("pvc-1").Class("c").Handle("nas#export#pvc-1").Obj()
	ownDirectory.Spec.CSI.VolumeAttributes = map[string]string{"server": "nas", "share": "/export", "subdir": "pvc-1"}
	withHandle := func(handle string) *corev1.PersistentVolume {
		return released("pvc-1").Class("c").Handle(handle).BoundTo(fixture.Claim("data").UID("1").Obj()).Obj()
	}
	for name, tc := range map[string]struct {
		pv         *corev1.PersistentVolume
		parameters map[string]string
		want       bool
	}{
		"a generated ID":            {pv: withHandle("vol-0123abc"), parameters: map[string]string{"type": "vol"}},
		"its own directory":         {pv: ownDirectory},
		"a shared directory":        {pv: inDirectory(released("pvc-1")), want: true},
		"a reused access point":     {pv: withHandle("fs-123::fsap-456"), parameters: map[string]string{"reuseAccessPoint": "true"}, want: true},
		"a disk that a class names": {pv: withHandle("disks/team"), parameters: map[string]string{"diskName": "team"}, want: true},
		"a handle from the PVC":     {pv: withHandle("default-data"), want: true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				var isStamped bool
				w.answer = func(string) error {
					isStamped = deletions.SentAt(w.pv("pvc-1")).Equal(time.Now().Truncate(time.Second))
					return nil
				}
				w.add(fixture.Class("c").Provisioner(driverName).Parameters(tc.parameters).Obj(), tc.pv)
				w.start()
				if w.wantCalls(1); isStamped != tc.want {
					w.Errorf("the PV has a stamp during the call: %v, want %v", isStamped, tc.want)
				}
			})
		})
	}
}

func TestStampFormat(t *testing.T) {
	inWorld(t, func(w *world) {
		data, err := os.ReadFile("testdata/deletion-sent.json")
		w.check(err)
		var stored metav1.ObjectMeta
		w.check(json.Unmarshal(data, &stored))
		if sentAt := deletions.SentAt(&corev1.PersistentVolume{ObjectMeta: stored}); !sentAt.Equal(time.Now().Add(time.Minute)) {
			w.Errorf("the stored stamp is read as %s", sentAt)
		}

		// The node's clock is a minute behind the release.
		w.script([]reply{{0, codes.Internal}})
		pv := inDirectory(released("pv"))
		pv.Status.LastPhaseTransitionTime = &metav1.Time{Time: time.Now().Add(time.Minute)}
		w.add(pv)
		w.start()
		for key, want := range stored.Annotations {
			if got := w.pv("pv").Annotations[key]; got != want {
				w.Errorf("the annotation %s is %q, want %q", key, got, want)
			}
		}
	})
}

func TestStampDoesNotSkipTheBackoff(t *testing.T) {
	inWorld(t, func(w *world) {
		w.answer = func(string) error { time.Sleep(time.Second); return status.Error(codes.Internal, "busy") }
		w.add(inDirectory(released("pv")))
		w.start()
		w.pass(15 * time.Second)
		var times []time.Duration
		for _, call := range w.driverCalls() {
			times = append(times, call.at/time.Second)
		}
		if want := []time.Duration{0, 2, 5, 10}; !slices.Equal(times, want) {
			w.Errorf("DeleteVolume calls at %d seconds, want %d", times, want)
		}
	})
}

func TestOnlyAConflictOrAMissingPVStopsAStampedCall(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		atPatch func(w *world) error
		want    int
	}{
		"the patch fails":    {func(*world) error { return errors.New("no connection") }, 1},
		"a policy denies it": {func(*world) error { return forbidden }, 1},
		"Retain comes first": {func(w *world) error {
			return w.client.Tracker().Update(pvResource, inDirectory(released("pv").Policy(retain)), "")
		}, 0},
		"the PV is gone": {func(w *world) error {
			pv := w.pv("pv")
			pv.Finalizers = nil
			return errors.Join(w.client.Tracker().Update(pvResource, pv, ""), w.client.Tracker().Delete(pvResource, "", "pv"))
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.client.PrependReactor("patch", pvs, func(a clienttesting.Action) (bool, runtime.Object, error) {
					if !strings.Contains(string(a.(clienttesting.PatchAction).GetPatch()), wellknown.AnnDeletionSent) {
						return false, nil, nil
					}
					err := tc.atPatch(w)
					return err != nil, nil, err
				})
				w.add(inDirectory(released("pv")))
				w.fillAndFreeze()
				w.start()
				w.pass(time.Minute)
				w.wantCalls(tc.want)
			})
		})
	}
}

func TestNewProcessHonorsAStampWhateverHasChanged(t *testing.T) {
	t.Parallel()
	pv := func() *fixture.PVBuilder { return stamped(released("pv"), 0) }
	for name, objects := range map[string]func() []runtime.Object{
		"Retain":   func() []runtime.Object { return []runtime.Object{inDirectory(pv().Policy(retain))} },
		"claimRef": func() []runtime.Object { return []runtime.Object{inDirectory(pv().Phase(corev1.VolumeBound))} },
		"a delay": func() []runtime.Object {
			return []runtime.Object{inDirectory(pv().Annotation(wellknown.AnnDeleteDelay, "24h"))}
		},
		"an attachment": func() []runtime.Object {
			return []runtime.Object{inDirectory(pv()), fixture.Attachment("a", driverName, "pv", "node")}
		},
		"a naming PVC": func() []runtime.Object { return []runtime.Object{inDirectory(pv()), copyOfClaim("pv")} },
		"a twin": func() []runtime.Object {
			return []runtime.Object{inDirectory(pv()), inDirectory(released("twin").Phase(corev1.VolumeBound))}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.add(objects()...)
				w.start()
				w.wantHold(3 * time.Minute)
				w.wantCalls(0)
			})
		})
	}
}

func TestLimitsOfAStamp(t *testing.T) {
	t.Parallel()
	const timeout = 10 * time.Second
	for name, tc := range map[string]struct {
		age     time.Duration
		replies []reply
		isKept  bool
		want    time.Duration
	}{
		"it counts from the deadline":   {age: time.Minute, isKept: true, want: timeout + 2*time.Minute},
		"it is old":                     {age: time.Hour, isKept: true},
		"the other clock was ahead":     {age: -time.Hour, isKept: true, want: 3 * time.Minute},
		"the repeat succeeds":           {},
		"the repeats get a final error": {replies: slices.Repeat([]reply{{0, codes.Internal}}, 20), want: 3 * timeout},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				pv := stamped(released("pv"), tc.age)
				if tc.isKept {
					pv.Policy(retain)
				}
				w.script(tc.replies)
				w.add(inDirectory(pv))
				w.start()
				w.wantHold(tc.want)
			})
		})
	}
}

func TestOwnStampHoldsNobodyAfterAFinalError(t *testing.T) {
	inWorld(t, func(w *world) {
		w.script([]reply{{0, codes.Internal}})
		w.startInUse(inDirectory(released("pv")))
		w.deleteClaim("pv")
		pv := w.pv("pv")
		if deletions.SentAt(pv).IsZero() {
			w.Fatal("the PV has no stamp")
		}
		pv.Spec.PersistentVolumeReclaimPolicy = retain
		w.update(pv)
		w.wantHold(0)
	})
}

// This process deletes nothing itself, because the PV's attachment stays in its cache.
func TestRemovalOfAStampedPV(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ age, want time.Duration }{
		"by a process that is still running": {age: -time.Second},
		"by hand, after a crash":             {age: time.Second, want: 3 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.add(inDirectory(stamped(released("pv"), tc.age)), fixture.Attachment("a", driverName, "pv", "node"))
				w.start()
				pv := w.pv("pv")
				pv.Finalizers = nil
				w.update(pv)
				w.remove("pv")
				w.wantHold(tc.want)
			})
		})
	}
}
