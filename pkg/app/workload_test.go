package app

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// sidecarWith returns a sidecar in the namespace "storage" whose variable HIDDEN is in a Secret.
func sidecarWith(t *testing.T, args ...string) *workload.Sidecar {
	t.Helper()
	s, err := workload.Find(t.Context(), nil, &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "storage"},
		Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "csi-provisioner", Args: args, Env: []corev1.EnvVar{
			{Name: "ADDRESS", Value: "/csi/csi.sock"},
			{Name: "HIDDEN", ValueFrom: &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{}}},
		}}}},
	}, "")
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestOptionsOfSidecar(t *testing.T) {
	t.Parallel()
	caller := parse(t, Environment{podNamespace: "mine"}, "--kubeconfig=/mine", "--timeout=1m", "--deletion-secret-namespaces=a,b")
	s, err := caller.ofSidecar(sidecarWith(t, "run", "--csi-address=$(ADDRESS)", "", "--leader-election", "true",
		"--worker-threads", "$(HIDDEN)", "--timeout=$(HIDDEN)", "--kubeconfig=/guest", "--deletion-secret-namespaces=c"))
	if err != nil {
		t.Fatal(err)
	}
	if s.Connection.CSIAddress != "/csi/csi.sock" || !s.Election.Enabled || s.leaseNamespace() != "storage" {
		t.Errorf("the options are not those of the sidecar: %q in %s", s.given(), s.leaseNamespace())
	}
	if s.Work.Timeout != time.Minute || !slices.Contains(s.given(), "--deletion-secret-namespaces=[a,b]") {
		t.Errorf("the flags of the caller do not win: %q", s.given())
	}
	if !s.ownKubeconfig || !slices.Equal(s.address().Kubeconfigs, []string{"/mine"}) {
		t.Errorf("own kubeconfig %v, address %v", s.ownKubeconfig, s.address())
	}
	if len(s.unresolved) != 1 || !strings.HasPrefix(s.unresolved[0].Error(), "--worker-threads: the value of HIDDEN") {
		t.Errorf("unresolved: %v", s.unresolved)
	}
}

func TestOptionsOfSidecarThatRefusesThem(t *testing.T) {
	t.Parallel()
	for arg, want := range map[string]string{
		"--enable-leader-election": "use --leader-election",
		"--timeout=$(UNSET)":       `invalid argument "$(UNSET)"`,
		"stray":                    "belongs to no flag",
	} {
		if _, err := NewOptions(Environment{}).ofSidecar(sidecarWith(t, arg)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %s", arg, err, want)
		}
	}
}
