package status

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// With --namespace, no other namespace is read. A PVC there can still quote the cause of another's volume.
func TestOnlyANamespaceThatWasReadIsCalledDeleted(t *testing.T) {
	t.Parallel()
	for shown, want := range map[string]bool{metav1.NamespaceAll: true, "other": false} {
		s := healthy()
		s.released("pv", "0", time.Hour)
		pv := s.pvs["pv"]
		s.addEvent(&corev1.Event{
			InvolvedObject: corev1.ObjectReference{UID: pv.UID}, LastTimestamp: metav1.NewTime(now),
			Type: corev1.EventTypeWarning, Reason: wellknown.EventVolumeFailedDelete,
			Message: hint.WithoutSecret + pv.Spec.ClaimRef.Namespace + "/account",
		})
		s.onDemand.Namespaces = waits.Known(map[string]*corev1.Namespace{}, nil)

		drivers, _ := partitionByDriver(s, view{namespace: shown, now: now})
		d := drivers[name]
		d.explainDeletions()
		if cause := d.deletionWaits["pv"].Cause; strings.Contains(cause, "has been deleted") != want {
			t.Errorf("for namespace %q, the cause is: %s", shown, cause)
		}
	}
}
