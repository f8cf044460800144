package workload

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
)

func podWith(container corev1.Container) *corev1.Pod {
	container.Name = "csi-provisioner"
	return &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{container}}}
}

// expandSlowly is the kubelet's rule in its plainest form, which has no limits.
func expandSlowly(text string, values map[string]string) string {
	return regexp.MustCompile(`\$\$|\$\([^)]*\)`).ReplaceAllStringFunc(text, func(reference string) string {
		if reference == "$$" {
			return "$"
		}
		if value, known := values[reference[2:len(reference)-1]]; known {
			return value
		}
		return reference
	})
}

// FuzzExpansion sets the variable V to the same text several times, so that it can refer to itself.
func FuzzExpansion(f *testing.F) {
	f.Add("$(V)-$(A)", "--x=$(V) $$(A) $(B) $($(A)) $() $(", uint8(3))
	f.Add(strings.Repeat("$(V)", 10), "$(V)", uint8(20))
	f.Add("$($$", strings.Repeat("$($$", 10), uint8(1))

	f.Fuzz(func(t *testing.T, value, argument string, times uint8) {
		variables := slices.Concat([]corev1.EnvVar{{Name: "A", Value: "a"}}, slices.Repeat([]corev1.EnvVar{{Name: "V", Value: value}}, int(times)))
		sidecar, err := AsStarted(podWith(corev1.Container{Env: variables, Args: []string{argument}}), "")
		if errors.Is(err, errTooLarge) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		if len(sidecar.Args[0]) > maxEnvironmentBytes {
			t.Fatalf("the argument has grown to %d bytes", len(sidecar.Args[0]))
		}

		values := map[string]string{}
		for _, variable := range variables {
			values[variable.Name] = expandSlowly(variable.Value, values)
		}
		if want := expandSlowly(argument, values); sidecar.Args[0] != want {
			t.Errorf("got %q, want %q", sidecar.Args[0], want)
		}
	})
}

func TestConfigMapsAreBounded(t *testing.T) {
	t.Parallel()
	large := &corev1.ConfigMap{Data: map[string]string{}}
	for i := range 5000 {
		large.Data[fmt.Sprint("key", i)] = "value"
	}
	from := func(name string) corev1.LocalObjectReference { return corev1.LocalObjectReference{Name: name} }
	source := corev1.EnvFromSource{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: from("large")}}
	var ofManyMaps []corev1.EnvVar
	for i := range 100 {
		key := &corev1.ConfigMapKeySelector{LocalObjectReference: from(fmt.Sprint("map-", i)), Key: "key0"}
		ofManyMaps = append(ofManyMaps, corev1.EnvVar{Name: "V", ValueFrom: &corev1.EnvVarSource{ConfigMapKeyRef: key}})
	}

	for name, tc := range map[string]struct {
		container corev1.Container
		wantReads int
		wantErr   error
	}{
		"one large source":      {corev1.Container{EnvFrom: []corev1.EnvFromSource{source}}, 1, nil},
		"that source ten times": {corev1.Container{EnvFrom: slices.Repeat([]corev1.EnvFromSource{source}, 10)}, 1, errTooLarge},
		"too many sources":      {corev1.Container{EnvFrom: slices.Repeat([]corev1.EnvFromSource{source}, 17)}, 0, errTooLarge},
		"too many ConfigMaps":   {corev1.Container{Env: ofManyMaps}, maxSources, nil},
	} {
		reads := 0
		_, err := newSidecar(podWith(tc.container), "", func(string) (*corev1.ConfigMap, error) {
			reads++
			return large, nil
		})
		if reads != tc.wantReads || !errors.Is(err, tc.wantErr) {
			t.Errorf("%s: got %d reads and %v, want %d and %v", name, reads, err, tc.wantReads, tc.wantErr)
		}
	}
}

func TestFailedAuthorizerIsNoDenial(t *testing.T) {
	t.Parallel()
	for status, wantErr := range map[authorizationv1.SubjectAccessReviewStatus]bool{
		{}:                           false,
		{EvaluationError: "timeout"}: true,
		{EvaluationError: "timeout", Allowed: true}: false,
		{EvaluationError: "timeout", Denied: true}:  false,
	} {
		if allowed, err := IsAllowed(status); allowed != status.Allowed || (err != nil) != wantErr {
			t.Errorf("%+v: got %t and %v", status, allowed, err)
		}
	}
}
