package deleted

import (
	"reflect"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/randfill"
)

// fillUnset gives a value to every field of a spec that has none, including those of future releases of Kubernetes.
func fillUnset[T corev1.PersistentVolumeSpec | corev1.PersistentVolumeClaimSpec | corev1.CSIPersistentVolumeSource](spec *T) {
	filler := randfill.NewWithSeed(1).NilChance(0).NumElements(1, 1).Funcs(
		func(text *string, _ randfill.Continue) { *text = "set" },
	)
	for _, field := range reflect.ValueOf(spec).Elem().Fields() {
		for field.IsZero() {
			filler.Fill(field.Addr().Interface())
		}
	}
}

func withEveryField(w *world) {
	w.pv.Labels = map[string]string{"tier": "gold"}
	w.pv.Spec.VolumeMode = new(corev1.PersistentVolumeBlock)
	fillUnset(&w.pv.Spec)
	fillUnset(w.pv.Spec.CSI)
}

func TestRecreatedPVKeepsEveryField(t *testing.T) {
	t.Parallel()
	s := simulate(t, onlyPVDeleted, withEveryField, retained)
	before := s.pv("old-data").DeepCopy()
	s.want(repair, "exit 0 bound", "is repaired")

	after := s.pv("old-data")
	if after.UID == before.UID {
		t.Fatal("the PV was not recreated")
	}
	if diff := cmp.Diff(before.Spec, after.Spec) + cmp.Diff(before.Labels, after.Labels); diff != "" {
		t.Errorf("the PV differs (-before +after):\n%s", diff)
	}
	for key, value := range before.Annotations {
		if after.Annotations[key] != value {
			t.Errorf("the annotation %s is %q, want %q", key, after.Annotations[key], value)
		}
	}
}

// Kubernetes binds the two only if the fields that both specs have agree.
func TestOwnClaimHasEveryFieldOfItsPV(t *testing.T) {
	t.Parallel()
	s := simulate(t, withEveryField)
	s.want("data --as-claim=copy", "exit 0 bound", "")

	claim := s.claim("copy")
	pv := s.pv(claim.Spec.VolumeName)
	for field, got := range reflect.ValueOf(claim.Spec).Fields() {
		want := reflect.ValueOf(pv.Spec).FieldByName(field.Name)
		if !want.IsValid() {
			continue
		}
		if got.IsZero() || !cmp.Equal(reflect.Indirect(got).Interface(), reflect.Indirect(want).Interface()) {
			t.Errorf("%s is %v, want %v", field.Name, reflect.Indirect(got), reflect.Indirect(want))
		}
	}
	if diff := cmp.Diff(pv.Spec.Capacity, claim.Spec.Resources.Requests); diff != "" {
		t.Errorf("the size differs (-PV +PVC):\n%s", diff)
	}
}

func TestRestartKeepsEveryFieldOfThePVC(t *testing.T) {
	t.Parallel()
	s := simulate(t, heldByWeb, withEveryField, func(w *world) {
		spec := &w.claim("data").Spec
		spec.VolumeMode = w.pv.Spec.VolumeMode
		fillUnset(spec)
	})
	before := s.claim("data").DeepCopy()
	s.want("data --restart", "exit 0 bound+Retain", "")

	if diff := cmp.Diff(before.Spec, s.claim("data").Spec); diff != "" {
		t.Errorf("the PVC differs (-before +after):\n%s", diff)
	}
}
