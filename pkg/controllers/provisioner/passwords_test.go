package provisioner

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	coordinationv1 "k8s.io/api/coordination/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// All passwords of these tests begin with this word.
const mountPassword = "hunter"

var (
	firstLogin = []string{"noatime", "username=u,password=hunter1,vers=3"}
	newLogin   = []string{"noatime", "username=u,password=hunter2,vers=3"}
	shortLogin = []string{"noatime", "username=u,password="}
)

func setOptions(options []string) func(*storagev1.StorageClass) {
	return func(class *storagev1.StorageClass) { class.MountOptions = options }
}

// withMountPassword gives the class a password, and fails the test if that is written to a Lease, an
// event or the log of the last instance.
func withMountPassword(test func(w *world)) func(*testing.T, *world) {
	return func(t *testing.T, w *world) {
		w.recreateClass(setOptions(firstLogin))
		w.api.mu.Lock()
		w.api.inspect = func(object runtime.Object) {
			if lease, ok := object.(*coordinationv1.Lease); ok && strings.Contains(lease.String(), mountPassword) {
				t.Errorf("the password is written to a Lease: %v", lease.Annotations)
			}
		}
		w.api.mu.Unlock()

		test(w)

		w.wantTold(0, mountPassword)
		if w.inLog(mountPassword) {
			t.Error("the password is in the log")
		}
	}
}

// wantMountFlags compares the mount flags of all CreateVolume calls.
func (w *world) wantMountFlags(want ...[]string) {
	w.Helper()
	var got [][]string
	for _, call := range w.driver.createCalls() {
		got = append(got, call.req.GetVolumeCapabilities()[0].GetMount().GetMountFlags())
	}
	if diff := cmp.Diff(want, got); diff != "" {
		w.Errorf("mount flags of the calls (-want +got):\n%s", diff)
	}
}

func (w *world) wantMountOptions(want []string) {
	w.Helper()
	pv := w.pv(pvOfC)
	if pv == nil {
		w.Fatalf("there is no PersistentVolume: %q", w.events.having("Warning"))
	}
	if diff := cmp.Diff(want, pv.Spec.MountOptions); diff != "" {
		w.Errorf("mount options of the PersistentVolume (-want +got):\n%s", diff)
	}
}

func TestMountPasswordSurvivesACrash(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		isClone   bool
		meanwhile func(*world)
		want      []string
	}{
		"nothing changes": {false, func(*world) {}, firstLogin},
		"the PVC is gone": {false, func(w *world) { w.remove(w.live("c")) }, firstLogin},
		"a new password":  {false, func(w *world) { w.recreateClass(setOptions(newLogin)) }, newLogin},
		"the PVC is gone, and the password is new": {false, func(w *world) { w.remove(w.live("c")); w.recreateClass(setOptions(newLogin)) }, newLogin},
		"the source is gone, and the class has changed": {
			true, func(w *world) { w.api.vanish(keyOf(w.live("src"))); w.recreateClass(corrected) }, firstLogin,
		},
		"the class and the PVC are gone": {
			false, func(w *world) { w.remove(w.live("c")); w.remove(w.api.Class("fast")) }, shortLogin,
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, withMountPassword(func(w *world) {
				w.dieDuringCall(tc.isClone)
				tc.meanwhile(w)
				w.start()
				w.pass(time.Minute)

				w.wantMountFlags(firstLogin, tc.want)
				w.wantMountOptions(tc.want)
				w.reports(provisioning.ReportReplaced, 0)
			}))
		})
	}
}

func TestMountPasswordSurvivesACrashAndALostNode(t *testing.T) {
	nodes := &zones{}
	inWorld(t, nodes.use, withMountPassword(func(w *world) {
		w.driver.answers(timedOut, madeIn("a"))
		w.claimOn("a")
		w.die()
		nodes.gone.Store(true)
		w.start()
		w.pass(time.Minute)

		w.wantMountFlags(firstLogin, firstLogin)
		w.wantMountOptions(firstLogin)
	}))
}

func TestMountPasswordWaitsForItsClass(t *testing.T) {
	inWorld(t, nil, withMountPassword(func(w *world) {
		w.dieDuringCall(false)
		w.remove(w.api.Class("fast"))
		w.start()
		w.pass(10 * time.Minute)
		w.wantMountFlags(firstLogin)

		w.put(plainClass().UID("class-2").MountOptions(newLogin...).Obj())
		w.pass(time.Second)
		w.wantMountFlags(firstLogin, newLogin)
		w.wantMountOptions(newLogin)
	}))
}

// A driver may answer AlreadyExists to other mount flags, and would then never reveal the volume.
func TestOrphanWithoutACrashRepeatsItsOwnMountPassword(t *testing.T) {
	inWorld(t, nil, withMountPassword(func(w *world) {
		w.driver.answers(timedOut)
		w.claim("c")
		w.pass(0)
		w.remove(w.live("c"))
		w.recreateClass(setOptions(newLogin))
		w.pass(time.Minute)

		w.wantMountFlags(firstLogin, firstLogin)
	}))
}

// After a final error, a new request replaces the recorded one, and a difference would be reported.
func TestShortenedRequestEqualsANewOne(t *testing.T) {
	inWorld(t, nil, withMountPassword(func(w *world) {
		w.dieDuringCall(false)
		w.driver.answers(final)
		w.start()
		w.pass(time.Minute)

		w.wantMountFlags(firstLogin, firstLogin, firstLogin)
		w.reports(provisioning.ReportReplaced, 0)
	}))
}

func TestExplainKnowsTheMountPasswordOfTheNextCall(t *testing.T) {
	inWorld(t, nil, withMountPassword(func(w *world) {
		w.driver.answers(madeInBad)
		w.claim("c")
		w.pass(0)
		e, err := w.explainer().Claim(w.Context(), "default", "c")
		if err != nil {
			w.Fatal(err)
		}
		got := e.Plan.Request.GetVolumeCapabilities()[0].GetMount().GetMountFlags()
		if diff := cmp.Diff(firstLogin, got); diff != "" {
			w.Errorf("explained mount flags (-want +got):\n%s", diff)
		}
	}))
}
