package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/google/go-cmp/cmp"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
)

// diagnoseAtRest returns the first diagnosis during which the cluster didn't change. The commands run one after the
// other, so only then must they agree. What they say has no part in which diagnosis counts.
func (m *mixedCluster) diagnoseAtRest() *diagnosis {
	t := m.t
	t.Helper()
	// These writes come late. Without the wait, the first diagnosis would rarely count.
	await.Eventually(t, "the records of bound claims are cleared", func(context.Context) (bool, error) {
		records := strings.Join(m.records(), "\n")
		return !slices.ContainsFunc(m.volumes(), func(pv corev1.PersistentVolume) bool { return strings.Contains(records, `"`+pv.Name+`"`) }), nil
	})
	const tries = 5
	for range tries {
		before := m.visibleState()
		d := diagnose(t, m.Cluster)
		changes := cmp.Diff(before, m.visibleState())
		if changes == "" {
			return d
		}
		t.Logf("The cluster changed while the commands ran (-before +after):\n%s", changes)
	}
	t.Fatalf("the cluster changed during each of %d diagnoses", tries)
	return nil
}

// visibleState describes what the sidecar and the binder write and the commands read. It leaves out renewals of Leases
// and repeats of events, which never end.
func (m *mixedCluster) visibleState() []string {
	t, core := m.t, m.Client.CoreV1()
	state := m.records()
	for _, pv := range m.volumes() {
		state = append(state, fmt.Sprintf("PV %s has version %s", pv.Name, pv.ResourceVersion))
	}
	for _, claim := range must[*corev1.PersistentVolumeClaimList](t)(core.PersistentVolumeClaims(metav1.NamespaceAll).List(t.Context(), metav1.ListOptions{})).Items {
		state = append(state, fmt.Sprintf("PVC %s/%s has version %s", claim.Namespace, claim.Name, claim.ResourceVersion))
	}
	for _, event := range must[*corev1.EventList](t)(core.Events(metav1.NamespaceAll).List(t.Context(), metav1.ListOptions{})).Items {
		if strings.HasPrefix(event.Source.Component, m.Driver.Name()) {
			state = append(state, fmt.Sprintf("%s has the event %s: %s", event.InvolvedObject.Name, event.Reason, event.Message))
		}
	}
	slices.Sort(state)
	return slices.Compact(state)
}

// records returns the operations in the sidecar's Leases, each with its status.
func (m *mixedCluster) records() (records []string) {
	leases := m.Client.CoordinationV1().Leases(m.Namespace)
	for _, lease := range must[*coordinationv1.LeaseList](m.t)(leases.List(m.t.Context(), metav1.ListOptions{})).Items {
		if operation := lease.Annotations[wellknown.AnnOperation]; operation != "" {
			records = append(records, operation+" "+lease.Annotations[wellknown.AnnOperationStatus])
		}
	}
	return records
}

func (m *mixedCluster) volumes() []corev1.PersistentVolume {
	return must[*corev1.PersistentVolumeList](m.t)(m.Client.CoreV1().PersistentVolumes().List(m.t.Context(), metav1.ListOptions{})).Items
}
