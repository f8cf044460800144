package provisioner

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/text"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func reportLabels(reason provisioning.ReportReason, volume, class, node string) map[string]string {
	return map[string]string{"reason": string(reason), "driver_name": driverName, "volume": volume, "class": class, "node": node}
}

// expectNamedReports compares the labels of the gauge's series, and checks that their time is recent.
func (w *world) expectNamedReports(want ...map[string]string) {
	w.Helper()
	families, err := w.metrics.Gather()
	if err != nil {
		w.Fatal(err)
	}

	var got []map[string]string
	for _, family := range families {
		if family.GetName() != "controller_volume_reported_timestamp_seconds" {
			continue
		}
		for _, series := range family.GetMetric() {
			labels := map[string]string{}
			for _, label := range series.GetLabel() {
				labels[label.GetName()] = label.GetValue()
			}
			got = append(got, labels)
			if age := time.Since(time.Unix(int64(series.GetGauge().GetValue()), 0)); age < 0 || age > time.Hour {
				w.Errorf("the report for %v is %s old", labels, age)
			}
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		w.Errorf("series (-want +got):\n%s", diff)
	}
}

// expectEventsOn counts the events that have the text, and are on an object of type T.
func expectEventsOn[T runtime.Object](w *world, want int, part string) {
	w.Helper()
	w.events.mu.Lock()
	defer w.events.mu.Unlock()
	got := 0
	for i, line := range w.events.lines {
		if _, isOfType := w.events.objects[i].(T); isOfType && strings.Contains(line, part) {
			got++
		}
	}
	if got != want {
		w.Errorf("%d events have %q, want %d: %q", got, part, want, w.events.lines)
	}
}

func TestGaugeNamesOnlyTheLatestReports(t *testing.T) {
	inWorld(t, onNode, func(t *testing.T, w *world) {
		report := func(reason provisioning.ReportReason, name string) map[string]string {
			pv := fixture.PV(name).Class("fast").ProvisionedBy(driverName).Obj()
			w.c.ReportPV(klog.NewContext(t.Context(), klog.Logger{}), pv, reason, provisioning.EventUnboundPVDeleted("disk"))
			return reportLabels(reason, name, "fast", w.c.node)
		}

		rare := report(provisioning.ReportShared, "rare")
		var all []map[string]string
		for i := range 10_000 {
			all = append(all, report(provisioning.ReportKept, fmt.Sprintf("pv-%04d", i)))
		}
		for range 30 { // One volume must not displace the others.
			report(provisioning.ReportKept, "pv-9999")
		}

		w.expectNamedReports(append(all[len(all)-20:], rare)...)
	})
}

func TestGaugeHasNoTextOfATenantOrDriver(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.put(pathClass().Obj())
		w.driver.answers(tooSmall(olderPath))
		w.put(fixture.Claim("c").UID("uid-of-c").Class("fast").For(driverName).Annotation(wellknown.AnnSelectedNode, "any text").Obj())
		w.pass(time.Minute)

		w.expectNamedReports(reportLabels(provisioning.ReportShared, pvOfC, "fast", ""))
	})
}

func TestLeaseGetsTheEventsOfADeletedClaim(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		leave func(*world)
		want  int
	}{
		"gone":        {func(w *world) { w.remove(w.live("c")) }, 1},
		"Terminating": {func(w *world) { w.terminate("c") }, 1},
		"living":      {func(*world) {}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, quietly, func(t *testing.T, w *world) {
				w.withSecret()
				w.pass(0)
				w.driver.answers(timedOut)
				w.claim("c")
				w.pass(0)
				w.remove(fixture.Secret("default", "s", nil))
				tc.leave(w)
				w.pass(time.Hour)
				w.calls(0)
				expectEventsOn[*coordinationv1.Lease](w, tc.want, "Cannot finish volume "+pvOfC)

				w.driver.answers(always(final)...)
				w.withSecret()
				w.pass(10 * time.Minute)
				expectEventsOn[*coordinationv1.Lease](w, tc.want, "Report (failed) for "+pvOfC)
				if objects, _ := w.remembered(); objects > 1 {
					t.Errorf("the events of %d objects are remembered, want at most those of the claim", objects)
				}
			})
		})
	}
}

func TestPodGetsTheReportOfADeletedClaimWithoutALease(t *testing.T) {
	inWorld(t, withoutRecords, func(_ *testing.T, w *world) {
		w.c.pod = &corev1.ObjectReference{Kind: "Pod"}
		w.failFirstCall(plainClass(), final)
		w.remove(w.live("c"))
		w.pass(time.Minute)

		expectEventsOn[*corev1.ObjectReference](w, 1, "Report (failed) for "+pvOfC)
	})
}

func TestReportOfAnOperationNamesItsClaim(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.failFirstCall(plainClass(), final)
		w.remove(w.live("c"))
		w.pass(time.Minute)

		expectEventsOn[*coordinationv1.Lease](w, 1, "Report (failed) for "+pvOfC+" of "+driverName+": This concerns PVC default/c. ")
	})
}

// reportPV reports a PersistentVolume, and returns the messages on it and on the sidecar's pod.
func (w *world) reportPV(name string, claim *corev1.ObjectReference, message string) (onPV, onPod string) {
	w.c.pod = &corev1.ObjectReference{Kind: "Pod"}
	pv := fixture.PV(name).ProvisionedBy(driverName).Obj()
	pv.Spec.ClaimRef = claim
	event := provisioning.Event{Type: corev1.EventTypeWarning, Reason: "VolumeKept", Message: message}
	w.c.ReportPV(klog.NewContext(w.Context(), klog.Logger{}), pv, provisioning.ReportKept, event)

	const prefix = "Warning VolumeKept "
	lines := w.events.having(prefix)
	return strings.TrimPrefix(lines[len(lines)-2], prefix), strings.TrimPrefix(lines[len(lines)-1], prefix)
}

func TestReportOfAPVNamesOnlyAClaimThatHadIt(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		for claim, want := range map[*corev1.ObjectReference]string{
			{Namespace: "shop", Name: "data", UID: "uid"}: "This concerns PVC shop/data. Look",
			{Namespace: "shop", Name: "reserved"}:         "Look",
			nil:                                           "Look",
		} {
			if got, _ := w.reportPV("pv", claim, "Look"); got != "Report (kept) for pv of "+driverName+": "+want {
				t.Errorf("with claimRef %v, got %q", claim, got)
			}
		}
	})
}

func TestClaimInAReportDisplacesNothing(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		const combined = "(combined from similar events): "
		long := strings.Repeat("x", 63)
		claim := &corev1.ObjectReference{Namespace: long, Name: long, UID: "uid"}
		sentence := "This concerns PVC " + long + "/" + long + ". "

		for padding := range text.MaxEventBytes {
			message := strings.Repeat("y", padding) + ". Run: " + hint.Plugin("explain pv/%s", long)
			withoutClaim, _ := w.reportPV(long, nil, message)
			got, _ := w.reportPV(long, claim, message)

			if strings.Replace(got, sentence, "", 1) != withoutClaim {
				t.Fatalf("with the PVC: %s\nwithout it: %s", got, withoutClaim)
			}
			fits := len(combined+"Report (kept) for "+long+" of "+driverName+": "+sentence+message) <= text.MaxEventBytes
			if strings.Contains(got, sentence) != fits {
				t.Fatalf("the PVC fits: %t, but the event is: %s", fits, got)
			}
		}
	})
}

// The recorder shortens a long message, and knows that a command must not be cut.
func TestReportOnThePodIsNotCutInsideACommand(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		long := strings.Repeat("x", 63)
		command := hint.Plugin("explain pv/%s", long)
		message := strings.Repeat("y", 350) + ". Run: " + command + ". " + strings.Repeat("z", text.MaxEventBytes)

		if _, onPod := w.reportPV(long, nil, message); !strings.Contains(onPod, command) {
			t.Error(onPod)
		}
	})
}

func TestUnusableVolumeOfAnOrphanIsNotReportedOnceDeleted(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.failFirstCall(plainClass(), tooSmall(pvOfC))
		w.remove(w.live("c"))
		w.pass(time.Hour)

		w.deletes(1, false)
		w.reports(provisioning.ReportFailed, 0)
		if w.recorded("c") {
			t.Error("the operation has not ended")
		}
	})
}

func TestKeptDirectoryOfAnOperationIsReportedAsShared(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.put(plainClass().Parameters(teamDirectory).Policy(corev1.PersistentVolumeReclaimRetain).Obj())
		w.driver.answers(tooSmall(olderPath))
		w.claim("c")
		w.pass(time.Minute)

		w.reports(provisioning.ReportShared, 1)
	})
}
