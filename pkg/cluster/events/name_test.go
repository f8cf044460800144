package events

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

func TestNamesSortFromTheAttemptToItsSuccess(t *testing.T) {
	withEventStore(t, nil, func(t *testing.T, s *eventStore) {
		successes := map[string]string{
			"new":                           wellknown.EventProvisioningSucceeded,
			"rebound":                       "VolumeRebound",
			strings.Repeat("a.", 126) + "a": wellknown.EventProvisioningSucceeded,
		}
		for name, success := range successes {
			claim := eventClaim(name)
			s.recorder.Event(claim, corev1.EventTypeNormal, "Provisioning", "begun")
			for attempt := range 12 { // client-go combines the last ones.
				s.recorder.Event(claim, corev1.EventTypeWarning, "ProvisioningFailed", fmt.Sprint("request ", attempt))
				s.writesDuring(time.Second)
			}
			s.recorder.Event(claim, corev1.EventTypeNormal, success, "done")
			s.writesDuring(time.Second)

			events := s.unexpired()[name]
			slices.SortFunc(events, func(a, b *corev1.Event) int { return strings.Compare(a.Name, b.Name) })
			var reasons []string
			for _, event := range events {
				reasons = append(reasons, event.Reason)
				if problems := validation.IsDNS1123Subdomain(event.Name); len(problems) > 0 {
					t.Errorf("name %q: %v", event.Name, problems)
				}
			}
			want := slices.Concat([]string{"Provisioning"}, slices.Repeat([]string{"ProvisioningFailed"}, 10), []string{success})
			if diff := cmp.Diff(want, reasons); diff != "" {
				t.Errorf("events of %.10s by name (-want +got):\n%s", name, diff)
			}
		}
	})
}

func TestSuccessSortsAfterTheEventsFromBeforeAnUpgrade(t *testing.T) {
	withEventStore(t, nil, func(t *testing.T, s *eventStore) {
		s.recorder.Event(eventClaim("c"), corev1.EventTypeNormal, wellknown.EventProvisioningSucceeded, "done")
		s.writesDuring(time.Second)
		success := s.unexpired()["c"][0].Name

		for origin, name := range map[string]string{
			"the time":                        "c.18f3a07c52d1e6b4",
			"the highest hash":                "c.7fffffffffffffff",
			"a hash without its leading zero": "c.fe51c0a97b3d284",
		} {
			if success <= name {
				t.Errorf("%s sorts before %s, which is named after %s", success, name, origin)
			}
		}
	})
}
