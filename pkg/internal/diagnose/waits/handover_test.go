package waits

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
)

func TestAwaitsHandOver(t *testing.T) {
	t.Parallel()
	const inTree = "kubernetes.io/portworx-volume"
	fast, late := fixture.Class("fast").Obj(), fixture.Class("late").WaitForFirstConsumer().Obj()
	for name, tc := range map[string]struct {
		claim *fixture.ClaimBuilder
		class *storagev1.StorageClass
		want  bool
	}{
		"no class":            {fixture.Claim("c"), nil, true},
		"immediate binding":   {fixture.Claim("c"), fast, true},
		"no node is selected": {fixture.Claim("c"), late, false},
		"a node is selected":  {fixture.Claim("c").SelectedNode("n"), late, true},
		"handed over":         {fixture.Claim("c").For("d"), fast, false},
		"an in-tree plugin":   {fixture.Claim("c").For(inTree), fast, true},
		"a migrated plugin":   {fixture.Claim("c").For(inTree).Annotation(wellknown.AnnMigratedTo, "d"), fast, false},
	} {
		if got := AwaitsHandOver(tc.claim.Obj(), tc.class); got != tc.want {
			t.Errorf("%s: %v, want %v", name, got, tc.want)
		}
	}
}

func TestOvertaken(t *testing.T) {
	t.Parallel()
	event := func(component, kind string, second int64) corev1.Event {
		return corev1.Event{
			Source: corev1.EventSource{Component: component}, Type: kind, LastTimestamp: metav1.NewTime(time.Unix(second, 0)),
		}
	}
	failed := event(componentPVController, corev1.EventTypeWarning, 10)
	for name, tc := range map[string]struct {
		other corev1.Event
		want  bool
	}{
		"it has gone on":              {event(componentPVController, corev1.EventTypeNormal, 25), true},
		"within the second":           {event(componentPVController, corev1.EventTypeNormal, 10), true},
		"the class was deleted later": {event(componentPVController, corev1.EventTypeNormal, 5), false},
		"another failure":             {event(componentPVController, corev1.EventTypeWarning, 25), false},
		"another component":           {event("backup", corev1.EventTypeNormal, 25), false},
	} {
		if got := Overtaken(&failed, []corev1.Event{failed, tc.other}); got != tc.want {
			t.Errorf("%s: %v, want %v", name, got, tc.want)
		}
	}
}
