package waits

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestBypassesScheduler(t *testing.T) {
	t.Parallel()
	const nodeName = `{"f:spec":{"f:nodeName":{}}}`
	for name, tc := range map[string]struct {
		entry metav1.ManagedFieldsEntry
		want  bool
	}{
		"the author has set the node": {
			entry: metav1.ManagedFieldsEntry{FieldsV1: metav1.NewFieldsV1(nodeName)},
			want:  true,
		},
		"a label is called nodeName": {
			entry: metav1.ManagedFieldsEntry{FieldsV1: metav1.NewFieldsV1(`{"f:metadata":{"f:labels":{"f:nodeName":{}}}}`)},
		},
		"a binding has set the node": {
			entry: metav1.ManagedFieldsEntry{Subresource: "binding", FieldsV1: metav1.NewFieldsV1(nodeName)},
		},
		"the entry has no fields": {},
	} {
		pod := &corev1.Pod{ManagedFields: []metav1.ManagedFieldsEntry{tc.entry}}
		if got := BypassesScheduler(pod); got != tc.want {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}
