package waits

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestClaimTemplateOf(t *testing.T) {
	t.Parallel()
	templates := []corev1.PersistentVolumeClaim{
		{Name: "data"},
		{Name: "data-log"},
	}
	type origin struct {
		template string
		pod      string
	}
	for claim, want := range map[string]origin{
		"data-db-2-0":      {template: "data", pod: "db-2-0"},
		"data-log-db-2-12": {template: "data-log", pod: "db-2-12"},
		// The controller writes no leading zeros, so it would never create this PVC.
		"data-db-2-01": {},
		"data-db-2--1": {},
		"data-db-2":    {},
		"data-db-2-":   {},
		"data-web-0":   {},
		"0":            {},
	} {
		var got origin
		if template, replica := ClaimTemplateOf(claim, "db-2", templates); template != nil {
			got = origin{template: template.Name, pod: replica.PodName()}
		}
		if got != want {
			t.Errorf("%s: got %+v, want %+v", claim, got, want)
		}
	}
}
