package provisioner

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// samples returns the samples of a metric: labels as "a,b" → the value of a counter, or "<count> in <sum>s".
func samples(t *testing.T, c prometheus.Collector) map[string]string {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(c)
	return gathered(t, registry, "")
}

// deletions returns the samples of a metric of the deleter.
func (w *world) deletions(family string) map[string]string {
	w.Helper()
	return gathered(w.T, w.metrics, "controller_persistentvolume_delete_"+family)
}

// gathered returns the samples of the metric with that name in a registry, of all metrics for "".
func gathered(t *testing.T, registry prometheus.Gatherer, name string) map[string]string {
	t.Helper()
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]string{}
	for _, family := range families {
		if name != "" && family.GetName() != name {
			continue
		}
		for _, m := range family.GetMetric() {
			var labels []string
			for _, label := range m.GetLabel() {
				labels = append(labels, label.GetValue())
			}
			value := fmt.Sprint(m.GetCounter().GetValue())
			if h := m.GetHistogram(); h != nil {
				value = fmt.Sprintf("%d in %vs", h.GetSampleCount(), h.GetSampleSum())
			}
			found[strings.Join(labels, ",")] = value
		}
	}
	return found
}

func refuseNewPVs(verb, resource, _ string) error {
	if verb == "create" && resource == "persistentvolumes" {
		return errors.New("no connection")
	}
	return nil
}

// selectedAt sets the managed fields of a claim whose node was selected that long ago.
func selectedAt(claim *corev1.PersistentVolumeClaim, ago time.Duration) {
	at := metav1.NewTime(time.Now().Add(-ago))
	claim.ManagedFields = []metav1.ManagedFieldsEntry{{
		Manager: "kube-scheduler", Operation: metav1.ManagedFieldsOperationUpdate, Time: &at,
		FieldsV1: metav1.NewFieldsV1(`{"f:metadata":{"f:annotations":{"f:` + wellknown.AnnSelectedNode + `":{}}}}`),
	}}
}

// The time from the creation of the claim is observed once, however its PersistentVolume is saved.
func TestEndToEndIsObservedOnce(t *testing.T) {
	t.Parallel()
	late := func(w *world, edit func(*corev1.PersistentVolumeClaim)) {
		w.put(fixture.Class("late").UID("class-2").Provisioner(driverName).WaitForFirstConsumer().Obj())
		claim := fixture.Claim("c").UID("uid-of-c").Class("late").For(driverName).SelectedNode("n").Obj()
		claim.CreationTimestamp = metav1.NewTime(time.Now().Add(-time.Hour))
		edit(claim)
		w.put(claim)
	}
	for name, tc := range map[string]struct {
		play func(w *world)
		want map[string]string
	}{
		"at the first attempt": {func(w *world) {
			w.driver.answers(answer{after: 3 * time.Second})
			w.claim("c")
		}, map[string]string{"fast,none": "1 in 3s"}},
		"at the third": {func(w *world) {
			w.driver.answers(final, final)
			w.claim("c")
		}, map[string]string{"fast,none": "1 in 3s"}},
		"by the queue of the unsaved": {func(w *world) {
			w.api.failing(refuseNewPVs)
			w.claim("c")
			w.pass(10 * time.Second)
			w.api.failing(nil)
		}, map[string]string{"fast,none": "1 in 10.235s"}},
		"by another process": {func(w *world) {
			w.driver.answers(madeInBad)
			w.claim("c")
			w.pass(100 * time.Millisecond)
			w.die()
			w.pass(20 * time.Second)
			w.start()
		}, map[string]string{"fast,none": "1 in 20.1s"}},
		"while the process stops": {func(w *world) {
			w.driver.answers(answer{after: 5 * time.Second})
			w.claim("c")
			w.pass(time.Second)
			w.term(drainTime)
		}, map[string]string{"fast,none": "1 in 5s"}},
		"for a claim that is gone": {func(w *world) {
			w.driver.answers(madeInBad)
			claim := w.claim("c")
			w.pass(100 * time.Millisecond)
			w.remove(claim)
		}, map[string]string{"fast,none": "1 in 0.1s"}},
		"from the selection of a node": {func(w *world) {
			late(w, func(claim *corev1.PersistentVolumeClaim) { selectedAt(claim, 7*time.Second) })
		}, map[string]string{"late,none": "1 in 7s"}},
		"from the creation where nothing tells the selection": {func(w *world) {
			late(w, func(*corev1.PersistentVolumeClaim) {})
		}, map[string]string{"late,none": "1 in 3600s"}},
		"a node that was selected for a class that does not wait is nothing": {func(w *world) {
			claim := fixture.Claim("c").UID("uid-of-c").Class("fast").For(driverName).SelectedNode("n").Obj()
			selectedAt(claim, 7*time.Second)
			w.put(claim)
		}, map[string]string{"fast,none": "1 in 0s"}},
		"never less than nothing, with a clock that is behind": {func(w *world) {
			claim := fixture.Claim("c").UID("uid-of-c").Class("fast").For(driverName).Obj()
			claim.CreationTimestamp = metav1.NewTime(time.Now().Add(time.Hour))
			w.put(claim)
		}, map[string]string{"fast,none": "1 in 0s"}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				tc.play(w)
				w.pass(time.Minute)
				if w.pv("pvc-uid-of-c") == nil {
					t.Fatal("no PersistentVolume")
				}
				if diff := cmp.Diff(tc.want, samples(t, w.c.metrics.endToEnd)); diff != "" {
					t.Errorf("observed (-want +got):\n%s", diff)
				}
			})
		})
	}
}

// Failed attempts are counted by reason, without ignored claims. The metric of external-provisioner follows its own rules.
func TestFailedAndIgnoredMetrics(t *testing.T) {
	t.Parallel()
	claim := func() *fixture.ClaimBuilder { return fixture.Claim("c").UID("uid-of-c").Class("fast").For(driverName) }
	for name, tc := range map[string]struct {
		play                    func(w *world)
		failed, ignored, before map[string]string
	}{
		"answers of the driver": {
			play: func(w *world) {
				w.driver.answers(answer{code: codes.ResourceExhausted}, answer{code: codes.Internal}, answer{code: codes.Aborted}, answer{edit: func(v *csi.Volume) { v.CapacityBytes = 1 }})
				w.put(claim().Obj())
			},
			failed: map[string]string{"fast,NoCapacity": "1", "fast,DriverError": "1", "fast,Busy": "1", "fast,BadVolume": "1"}, before: map[string]string{"fast,": "4"},
		},
		"a plan that cannot be made": {
			play:   func(w *world) { w.put(claim().Selector("a", "b").Obj()) },
			failed: map[string]string{"fast,Refused": "5"}, before: map[string]string{"fast,": "5"},
		},
		"a class that is not there": {
			play:   func(w *world) { w.put(fixture.Claim("c").Class("none").For(driverName).Obj()) },
			failed: map[string]string{",ClassMissing": "5"}, before: map[string]string{"none,": "5"},
		},
		"a secret that is not there": {
			play: func(w *world) {
				w.put(fixture.Class("fast").UID("class-1").Provisioner(driverName).
					Parameter(wellknown.ReservedPrefix+"provisioner-secret-name", "s").Parameter(wellknown.ReservedPrefix+"provisioner-secret-namespace", "default").Obj())
				w.put(claim().Obj())
			},
			failed: map[string]string{"fast,SecretNotReady": "5"}, before: map[string]string{"fast,": "5"},
		},
		"a PersistentVolume that is not taken at once": {
			play: func(w *world) {
				w.api.failing(refuseNewPVs)
				w.put(claim().Obj())
				w.pass(10 * time.Second)
				w.api.failing(nil)
			},
			failed: map[string]string{"fast,NotSaved": "1"},
		},
		"a populator's claim": {
			play:    func(w *world) { w.put(claim().From("example.com", "Recipe", "r").Obj()) },
			ignored: map[string]string{"fast,Populator": "1"}, before: map[string]string{"fast,Recipe": "1"},
		},
		"a claim that is about to be bound": {
			play: func(w *world) {
				w.put(fixture.PV("pvc-uid-of-c").ProvisionedBy(driverName).BoundTo(claim().Obj()).Obj())
				w.put(claim().Obj())
			},
			ignored: map[string]string{"fast,AboutToBind": "1"}, before: map[string]string{"fast,": "1"},
		},
		"a class of another provisioner": {
			play: func(w *world) {
				w.put(fixture.Class("other").Provisioner("other").Obj())
				w.put(claim().Class("other").Obj())
			},
			ignored: map[string]string{"other,OtherProvisioner": "1"}, before: map[string]string{"other,": "1"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				tc.play(w)
				w.pass(20 * time.Second)
				m := w.c.metrics
				for _, family := range []struct {
					name string
					c    prometheus.Collector
					want map[string]string
				}{{"failed", m.attemptsFailed, tc.failed}, {"ignored", m.claimsIgnored, tc.ignored}, {"the original's", m.PersistentVolumeClaimProvisionFailedTotal, tc.before}} {
					want := family.want
					if want == nil {
						want = map[string]string{}
					}
					if diff := cmp.Diff(want, samples(t, family.c)); diff != "" {
						t.Errorf("%s (-want +got):\n%s", family.name, diff)
					}
				}
			})
		})
	}
}

// fromKind returns a claim with a source of that kind.
func fromKind(name, class, kind string) *corev1.PersistentVolumeClaim {
	return fixture.Claim(name).UID("uid-of-"+name).Class(class).For(driverName).From("example.com", kind, "x").Obj()
}

// The API server accepts any bytes as a kind if the request is in protobuf. The process does not crash, and other claims are provisioned.
func TestLabelsAreValidUTF8(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.put(fromKind("c", "fast", "\xff\xfe"))
		w.put(fromKind("d", "\xff", ""))
		w.put(fixture.Claim("e").UID("uid-of-e").Class("fast").For(driverName).Obj())
		gone := released().Obj()
		gone.Spec.StorageClassName = "\xff"
		w.put(gone)
		w.pass(500 * time.Millisecond)
		want := map[string]string{"fast,\ufffd": "1", "\ufffd,": "1"}
		if diff := cmp.Diff(want, samples(t, w.c.metrics.PersistentVolumeClaimProvisionFailedTotal)); diff != "" {
			t.Errorf("failed (-want +got):\n%s", diff)
		}
		if diff := cmp.Diff(map[string]string{"fast,": "1"}, samples(t, w.c.metrics.PersistentVolumeClaimProvisionTotal)); diff != "" {
			t.Errorf("provisioned (-want +got):\n%s", diff)
		}
		if diff := cmp.Diff(map[string]string{"\ufffd": "1"}, w.deletions("total")); diff != "" {
			t.Errorf("deleted (-want +got):\n%s", diff)
		}
	})
}

// The series of a class or a kind of source that only users have chosen exists while a claim has it.
func TestSeriesAreDeletedWithClaims(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		failed := func() map[string]string { return samples(t, w.c.metrics.PersistentVolumeClaimProvisionFailedTotal) }
		w.put(fixture.Claim("missing").UID("uid-of-missing").Class("none").For(driverName).Obj())
		w.put(fromKind("one", "fast", "Recipe"))
		w.put(fromKind("two", "fast", "Recipe"))
		w.pass(500 * time.Millisecond)
		if diff := cmp.Diff(map[string]string{"none,": "1", "fast,Recipe": "2"}, failed()); diff != "" {
			t.Errorf("while there are claims (-want +got):\n%s", diff)
		}
		w.remove(w.live("missing"))
		w.remove(w.live("one"))
		w.pass(time.Minute) // a resync would count the other claim again
		if diff := cmp.Diff(map[string]string{"fast,Recipe": "2"}, failed()); diff != "" {
			t.Errorf("with one claim left (-want +got):\n%s", diff)
		}
		w.remove(w.live("two"))
		w.pass(time.Hour)
		if diff := cmp.Diff(map[string]string{}, failed()); diff != "" {
			t.Errorf("without claims (-want +got):\n%s", diff)
		}
	})
}

// The number of series is limited for any number of claims. The rest is counted under one name.
func TestSeriesAreBounded(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		const maxSeries, claims = 200, 250
		for n := range claims {
			w.put(fromKind(fmt.Sprint("c", n), "fast", fmt.Sprint("Kind", n)))
		}
		w.pass(500 * time.Millisecond)
		got := samples(t, w.c.metrics.PersistentVolumeClaimProvisionFailedTotal)
		if len(got) != maxSeries+1 || got["(other),(other)"] != fmt.Sprint(claims-maxSeries) {
			t.Errorf("%d series, %s claims counted under one name; want %d and %d", len(got), got["(other),(other)"], maxSeries+1, claims-maxSeries)
		}
	})
}

// The series of a StorageClass are deleted with it. Claims that still name it are counted.
func TestSeriesAreDeletedWithClass(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.claim("c")
		w.put(released().Obj())
		w.pass(500 * time.Millisecond)
		m := w.c.metrics
		families := func() []map[string]string {
			return []map[string]string{samples(t, m.PersistentVolumeClaimProvisionTotal), samples(t, m.PersistentVolumeClaimProvisionDurationSeconds), samples(t, m.endToEnd), w.deletions("total")}
		}
		for n, family := range families() {
			if len(family) != 1 {
				t.Errorf("family %d: %v, want the class", n, family)
			}
		}
		w.remove(w.api.Class("fast"))
		w.pass(500 * time.Millisecond)
		for n, family := range families() {
			if len(family) != 0 {
				t.Errorf("family %d without the class: %v, want nothing", n, family)
			}
		}
		w.put(fixture.Claim("late").UID("uid-of-late").Class("fast").For(driverName).Obj())
		w.pass(500 * time.Millisecond)
		if diff := cmp.Diff(map[string]string{"fast,": "1"}, samples(t, m.PersistentVolumeClaimProvisionFailedTotal)); diff != "" {
			t.Errorf("failed (-want +got):\n%s", diff)
		}
	})
}
