package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// eventCounts returns how often the sidecar has recorded each event for an object, as "<reason> <n>", sorted.
func eventCounts(t *testing.T, w *sidecar.World, namespace, name string) []string {
	t.Helper()
	counts := map[string]int{}
	for _, event := range eventObjects(t, w, namespace, name) {
		counts[event.Reason] += int(event.Count)
	}
	var found []string
	for reason, n := range counts {
		found = append(found, fmt.Sprintf("%s %d", reason, n))
	}
	slices.Sort(found)
	return found
}

// eventObjects returns the sidecar's Event objects for the object of that name.
func eventObjects(t *testing.T, w *sidecar.World, namespace, name string) []corev1.Event {
	t.Helper()
	list, err := w.Client.CoreV1().Events(namespace).List(t.Context(), metav1.ListOptions{FieldSelector: "involvedObject.name=" + name})
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(list.Items, func(event corev1.Event) bool { return !strings.HasPrefix(event.Source.Component, w.Driver.Name()) })
}

// With --quiet-events the first attempt, each different failure and the success get an event; without it every attempt does.
func TestQuietEvents(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		args       []string
		claim, pvs []string
	}{
		"quiet": {
			[]string{"--quiet-events"},
			[]string{"Provisioning 1", "ProvisioningFailed 2", "ProvisioningSucceeded 1"},
			[]string{"VolumeFailedDelete 1"},
		},
		"default": {
			nil,
			[]string{"Provisioning 6", "ProvisioningFailed 5", "ProvisioningSucceeded 1"},
			[]string{"VolumeFailedDelete 3"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			class := w.Class(t, fixture.Class("c"))
			sidecar.Start(t, w.Options(tc.args...))

			w.Driver.Add(memdriver.Fail("CreateVolume", codes.ResourceExhausted, 3), memdriver.Fail("CreateVolume", codes.Internal, 2))
			w.Claim(t, fixture.Claim("data").Class(class))
			w.Event(t, "data", "ProvisioningSucceeded")
			if diff := cmp.Diff(tc.claim, eventCounts(t, w, w.Namespace, "data")); diff != "" {
				t.Errorf("events of the claim (-want +got):\n%s", diff)
			}

			_, pv := w.Bound(t, "data")
			w.Driver.Add(memdriver.Fail("DeleteVolume", codes.Internal, 3))
			w.DeleteClaim(t, "data")
			w.Empty(t)
			await.Eventually(t, "the failed deletions have events", func(context.Context) (bool, error) {
				return slices.Equal(eventCounts(t, w, metav1.NamespaceDefault, pv.Name), tc.pvs), nil
			})
		})
	}
}

// A new process records the events of each claim once more.
func TestQuietEventsAfterARestart(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	remove := w.Driver.Add(memdriver.Fail("CreateVolume", codes.Internal, 0))
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
	for n := 1; n <= 2; n++ {
		w.Driver.ForgetCalls()
		process := sidecar.Start(t, w.Options("--quiet-events"))
		if _, err := w.Driver.WaitStarted(t.Context(), "CreateVolume", 4); err != nil {
			t.Fatal(err)
		}
		stopCleanly(t, process)
		want := []string{fmt.Sprintf("Provisioning %d", n), fmt.Sprintf("ProvisioningFailed %d", n)}
		if diff := cmp.Diff(want, eventCounts(t, w, w.Namespace, "data")); diff != "" {
			t.Errorf("events after %d processes (-want +got):\n%s", n, diff)
		}
		if objects := len(eventObjects(t, w, w.Namespace, "data")); objects != 2 {
			t.Errorf("%d event objects after %d processes, want 2", objects, n)
		}
	}
	remove()
}
