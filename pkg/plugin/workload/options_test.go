package workload

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// sidecarWith returns a sidecar in the namespace "storage" whose variable HIDDEN is in a Secret.
func sidecarWith(t *testing.T, args ...string) *Sidecar {
	t.Helper()
	s, err := Find(t.Context(), nil, &corev1.Pod{
		Namespace: "storage",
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
	caller := options.New(options.Environment{PodNamespace: "mine"})
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	caller.AddFlags(flags)
	if err := flags.Parse([]string{"--kubeconfig=/mine", "--timeout=1m", "--deletion-secret-namespaces=a,b"}); err != nil {
		t.Fatal(err)
	}
	s, err := sidecarWith(t, "run", "--csi-address=$(ADDRESS)", "", "--leader-election", "true",
		"--worker-threads", "$(HIDDEN)", "--timeout=$(HIDDEN)", "--kubeconfig=/guest", "--deletion-secret-namespaces=c").Options(caller)
	if err != nil {
		t.Fatal(err)
	}
	if s.Connection.CSIAddress != "/csi/csi.sock" || !s.Election.Enabled || s.LeaseNamespace() != "storage" {
		t.Errorf("the options are not those of the sidecar: %q in %s", s.Given(), s.LeaseNamespace())
	}
	if s.Work.Timeout != time.Minute || !slices.Contains(s.Given(), "--deletion-secret-namespaces=[a,b]") {
		t.Errorf("the flags of the caller do not win: %q", s.Given())
	}
	if !s.OwnKubeconfig || !slices.Equal(s.Address().Kubeconfigs, []string{"/mine"}) {
		t.Errorf("own kubeconfig %v, address %v", s.OwnKubeconfig, s.Address())
	}
	if len(s.Unresolved) != 1 || !strings.HasPrefix(s.Unresolved[0].Error(), "--worker-threads: the value of HIDDEN") {
		t.Errorf("unresolved: %v", s.Unresolved)
	}
}

func TestOptionsOfSidecarThatRefusesThem(t *testing.T) {
	t.Parallel()
	for arg, want := range map[string]string{
		"--enable-leader-election":       "use --leader-election",
		"--timeout=$(UNSET)":             `invalid argument "$(UNSET)"`,
		"--provisioning-marker-delay=1s": "remove it, it had no effect",
		"stray":                          "does not belong to a flag",
	} {
		if _, err := sidecarWith(t, arg).Options(options.New(options.Environment{})); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %s", arg, err, want)
		}
	}
}
