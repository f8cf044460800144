package provisioner

import (
	"bytes"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	logsjson "k8s.io/component-base/logs/json"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/ktesting"
	"k8s.io/klog/v2/textlogger"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/explain"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// The plugin has to parse a few of the controller's messages. These tests give it the real ones, so that rewording a
// message can't break the plugin unnoticed.

// eventsOn returns the recorded events as API objects. The claim must be the only one that got events with that reason.
func (w *world) eventsOn(claim *corev1.PersistentVolumeClaim, reason string) (events []*corev1.Event) {
	for i, line := range w.events.having(" " + reason + " ") {
		parts := strings.SplitN(line, " ", 3)
		event := &corev1.Event{Type: parts[0], Reason: parts[1], Message: parts[2]}
		event.Namespace, event.Name, event.InvolvedObject.UID = claim.Namespace, strconv.Itoa(i), claim.UID
		events = append(events, event)
	}
	return events
}

func TestPluginFindsTheAwaitedVolumeInTheEvent(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.shareDirectory()
		w.deleteAnswers(answer{after: 9 * time.Second})
		w.neighbour(corev1.VolumeReleased)
		claim := w.claim("c")
		w.pass(time.Minute)
		facts := waits.ClaimFacts{
			Claim: claim, Events: w.eventsOn(claim, wellknown.EventWaitForDeletion),
			Deletion: func(string) (waits.Wait, bool) { return waits.Wait{Level: waits.Failing}, true },
		}
		if wait, _ := facts.LastDeferral(nil); wait.HeldBy != "old" {
			t.Errorf("got %+v from the events %q", wait, w.events.having())
		}
	})
}

// If explain has to assume the configuration, it trusts its own refusal only once an event has the same cause.
func TestPluginFindsItsRefusalInTheEvent(t *testing.T) {
	t.Parallel()
	pending := func() *fixture.ClaimBuilder { return fixture.Claim("c").UID("u").Class("fast").For(driverName) }
	for name, claim := range map[string]*corev1.PersistentVolumeClaim{
		"a selector": pending().Selector("a", "b").Obj(), "a missing source": pending().FromClaim("gone").Obj(),
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.put(claim)
				w.pass(time.Second)
				x := w.explainer()
				x.Surroundings = &explain.Surroundings{Running: explain.CheckPassed, Assumed: []string{"the default flags"}}
				wantStatus := func(want explain.Status) {
					if e, err := x.Claim(t.Context(), claim.Namespace, claim.Name); err != nil || e.Status != want {
						t.Errorf("got %+v, %v, want %s with the events %q", e, err, want, w.events.having())
					}
				}
				wantStatus(explain.StatusUnknown)
				for _, event := range w.eventsOn(claim, "ProvisioningFailed") {
					w.put(event)
				}
				wantStatus(explain.StatusBlocked)
			})
		})
	}
}

func TestPluginRecognizesTheLogAtTheLowestVerbosity(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.pass(time.Second)
		var log bytes.Buffer
		asJSON, _ := logsjson.NewJSONLogger(0, logsjson.AddNopSync(&log), nil, nil)
		for _, logger := range []klog.Logger{textlogger.NewLogger(textlogger.NewConfig(textlogger.Output(&log))), asJSON} {
			log.Reset()
			for _, entry := range w.logger.GetSink().(ktesting.Underlier).GetBuffer().Data() {
				logger.V(entry.Verbosity).WithValues(entry.WithKVList...).Info(entry.Message, entry.ParameterKVList...)
			}
			if !locate.IsOurLog(log.Bytes()) {
				t.Errorf("this log is not recognized:\n%s", &log)
			}
		}
	})
}
