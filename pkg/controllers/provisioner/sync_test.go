package provisioner

import (
	"errors"
	"strconv"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// A claim whose PersistentVolume was saved and deleted gets a second volume only if the API server confirms that it needs one. In each case
// the cached claim exists and is not bound.
func TestSecondVolumeIsConfirmed(t *testing.T) {
	t.Parallel()
	failing := func(of string) func(w *world) {
		return func(w *world) {
			w.api.failing(func(verb, resource, _ string) error {
				if verb == "get" && resource == of {
					return apierrors.NewInternalError(errors.New("etcd"))
				}
				return nil
			})
		}
	}
	const pvKey = "persistentvolumes//pvc-uid-of-c"
	gone := func(w *world) { w.api.vanish(pvKey) }
	for name, tc := range map[string]struct {
		meanwhile []func(w *world)
		want      []int
		later     int // calls, when everything can be read
	}{
		"it needs one": {[]func(w *world){gone}, []int{0, 1}, 2},
		"it is bound": {[]func(w *world){func(w *world) {
			w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Spec.VolumeName = "pvc-uid-of-c" })
		}, gone}, []int{0}, 1},
		"it is gone": {[]func(w *world){func(w *world) { w.remove(w.live("c")) }, gone}, []int{0}, 1},
		"it is being deleted": {[]func(w *world){func(w *world) {
			w.change("c", func(claim *corev1.PersistentVolumeClaim) {
				claim.Finalizers = append(claim.Finalizers, "example.com/held")
			})
			w.remove(w.live("c"))
		}, gone}, []int{0}, 1},
		"its PersistentVolume cannot be read": {[]func(w *world){failing("persistentvolumes"), gone}, []int{0}, 2},
		"it cannot be read itself":            {[]func(w *world){failing("persistentvolumeclaims"), gone}, []int{0}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.claim("c")
				w.pass(time.Second)
				w.api.lag(true)
				for _, happens := range tc.meanwhile {
					happens(w)
				}
				w.pass(5 * time.Second)
				w.calls(tc.want...)
				w.api.failing(nil)
				w.pass(time.Minute)
				if got := len(w.driver.createCalls()); got != tc.later {
					t.Errorf("%d calls once everything can be read, want %d", got, tc.later)
				}
			})
		})
	}
}

// The same while the cache receives the events from before the binding one by one.
func TestStaleEventsCreateNoSecondVolume(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		claim := w.claim("c")
		w.pass(time.Second)
		pv := w.pv("pvc-uid-of-c")
		w.api.lag(true)
		w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Annotations["a"] = "b" })
		w.bind("c")
		w.remove(claim)
		w.api.vanish("persistentvolumes//" + pv.Name)
		w.pass(10 * time.Second)
		for range len(w.api.behind) {
			w.api.showNext()
			w.pass(time.Second)
			w.calls(0)
		}
		w.api.lag(false)
		w.pass(time.Minute)
		w.calls(0)
		if state := w.c.states.Get(claim.UID); state != nil {
			t.Errorf("the claim is gone, and %T is remembered", state)
		}
	})
}

func TestSlowRetry(t *testing.T) {
	t.Parallel()
	window := func(cfg *setup) { cfg.RetryMax = 30 * time.Second }
	for name, tc := range map[string]struct {
		edit      func(*setup)
		meanwhile func(w *world) // at 4.5s
		want      []int
	}{
		"the window is five minutes":                       {nil, func(*world) {}, []int{0, 300}},
		"a longer --retry-interval-max does not extend it": {withLongBackoff, func(*world) {}, []int{0, 300}},
		"--retry-interval-max bounds the window":           {window, func(*world) {}, []int{0, 30}},
		"a change of the spec ends it at once": {window, func(w *world) {
			w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Spec.VolumeAttributesClassName = nil })
		}, []int{0, 5}},
		"an annotation of Kubernetes ends it at once": {window, func(w *world) {
			w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Annotations["volume.kubernetes.io/a"] = "b" })
		}, []int{0, 5}},
		"another annotation, which the driver may read, ends it after ten seconds": {window, func(w *world) {
			w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Annotations["example.com/a"] = "b" })
		}, []int{0, 10}},
		"so does a label": {window, func(w *world) {
			w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Labels = map[string]string{"a": "b"} })
		}, []int{0, 10}},
		"a label ends it at once if ten seconds have passed": {nil, func(w *world) {
			w.pass(15 * time.Second)
			w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Labels = map[string]string{"a": "b"} })
		}, []int{0, 20}},
		"a label does not extend a shorter window": {func(cfg *setup) { cfg.RetryMax = 6 * time.Second }, func(w *world) {
			w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Labels = map[string]string{"a": "b"} })
		}, []int{0, 6}},
		"a change of the class ends it at once": {window, func(w *world) {
			w.put(fixture.Class("fast").UID("class-1").Provisioner(driverName).Parameter("a", "b").Obj())
		}, []int{0, 5}},
		"a class made anew ends it at once": {window, func(w *world) {
			w.remove(w.api.Class("fast"))
			w.put(fixture.Class("fast").UID("class-2").Provisioner(driverName).Obj())
		}, []int{0, 5}},
		"a change of the secret ends it at the next look": {window, func(w *world) {
			w.put(fixture.Secret("default", "s", map[string]string{"k": "good"}))
		}, []int{0, 7}},
		"a label does not hide a change of the secret": {window, func(w *world) {
			w.put(fixture.Secret("default", "s", map[string]string{"k": "good"}))
			w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Labels = map[string]string{"a": "b"} })
		}, []int{0, 5}},
		"a change of the VolumeAttributesClass ends it at the next look": {window, func(w *world) {
			w.put(vac("gold", map[string]string{"iops": "2"}))
		}, []int{0, 7}},
		"a label on the node or anything else does not": {window, func(w *world) {
			w.put(fixture.Class("other").Provisioner(driverName).Obj())
		}, []int{0, 30}},
		"the phase of the claim does not": {window, func(w *world) {
			w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Status.Phase = corev1.ClaimPending })
		}, []int{0, 30}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(cfg *setup) {
				cfg.VACEnabled = func() bool { return true }
				if tc.edit != nil {
					tc.edit(cfg)
				}
			}, func(t *testing.T, w *world) {
				w.put(fixture.Class("fast").UID("class-1").Provisioner(driverName).
					Parameter("csi.storage.k8s.io/provisioner-secret-name", "s").Parameter("csi.storage.k8s.io/provisioner-secret-namespace", "default").Obj())
				w.put(fixture.Secret("default", "s", map[string]string{"k": "bad"}))
				w.put(vac("gold", map[string]string{"iops": "1"}))
				w.driver.answers(answer{code: codes.InvalidArgument})
				w.put(fixture.Claim("c").UID("uid-of-c").Class("fast").For(driverName).AttributesClass("gold").Obj())
				w.pass(4500 * time.Millisecond)
				tc.meanwhile(w)
				w.pass(15 * time.Minute)
				w.calls(tc.want...)
				if len(w.events.having("Warning ProvisioningFailed", "infeasible", "retries will be delayed", "rpc error: code = InvalidArgument desc = as told")) != 1 {
					t.Errorf("events: %v", w.events.having())
				}
			})
		})
	}
}

// A controller that reports its progress on the claim must not turn the pause into a flood of calls.
func TestBusyClaimKeepsItsPause(t *testing.T) {
	t.Parallel()
	invalid := answer{code: codes.InvalidArgument}
	for name, script := range map[string][]answer{
		"at the first call":      {invalid, invalid, invalid},
		"with an open operation": {noAnswer, invalid, invalid, invalid},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(_ *testing.T, w *world) {
				w.driver.answers(script...)
				w.claim("c")
				w.pass(2 * time.Second)
				want := w.driver.at()
				for progress := range 100 {
					w.change("c", func(claim *corev1.PersistentVolumeClaim) {
						claim.Annotations["example.com/progress"] = strconv.Itoa(progress)
					})
					w.pass(200 * time.Millisecond)
				}
				refused := want[len(want)-1]
				w.calls(append(want, refused+10, refused+20)...)
			})
		})
	}
}

func vac(name string, parameters map[string]string) *storagev1.VolumeAttributesClass {
	v := &storagev1.VolumeAttributesClass{DriverName: driverName, Parameters: parameters}
	v.Name = name
	return v
}

// The state of a claim with a long back-off is dropped as soon as the claim is deleted.
func TestStateOfDeletedBlockedClaim(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.driver.answers(answer{code: codes.InvalidArgument})
		claim := w.claim("c")
		w.pass(2 * time.Second)
		w.remove(claim)
		w.pass(time.Second)
		if n := len(w.c.states.Where(anyState)); n != 0 {
			t.Errorf("%d creates are remembered", n)
		}
		w.pass(10 * time.Minute)
		w.calls(0)
	})
}
