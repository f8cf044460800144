package chaos

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// environment is a sidecar.World whose sidecars reach the API server through a proxy.
type environment struct {
	*sidecar.World
	proxy      proxy
	kubeconfig string
	log        string // file with the logs of all sidecars
	args       []string
}

func newEnvironment(t *testing.T, c *cluster.Cluster, cfg memdriver.Config, args ...string) *environment {
	t.Helper()
	w := sidecar.NewWorld(t, c, cfg)
	s := &environment{World: w, args: args}
	s.kubeconfig = apiproxy.Start(t, w.Kubeconfig, apiproxy.Hooks{Serve: s.proxy.serve})
	s.log = filepath.Join(t.TempDir(), "sidecar.log")
	t.Cleanup(func() {
		if !t.Failed() {
			return
		}
		kept, err := os.CreateTemp("", "chaos-*.log") //nolint:usetesting // it must outlive the test
		if err != nil {
			t.Errorf("keep the log: %v", err)
			return
		}
		defer func() { _ = kept.Close() }()
		text, err := os.ReadFile(s.log)
		if err == nil {
			_, err = kept.Write(text)
		}
		t.Logf("the log of all sidecars is in %s (%v)", kept.Name(), err)
	})
	return s
}

// start starts a sidecar with the arguments of the environment and args.
func (s *environment) start(t *testing.T, args ...string) *sidecar.Sidecar {
	t.Helper()
	o := s.Options(append(append([]string{"--timeout=" + callTimeout.String(), "-v=2"}, s.args...), args...)...)
	o.Kubeconfig, o.LogFile = s.kubeconfig, s.log
	return sidecar.Start(t, o)
}

// readState returns the current objects and volumes. They are not read at one instant, so callers retry.
func (s *environment) readState(ctx context.Context) (state, error) {
	claims, err := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return state{}, err
	}
	pvs, err := s.Client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return state{}, err
	}
	own := slices.DeleteFunc(pvs.Items, func(pv corev1.PersistentVolume) bool {
		return pv.Spec.CSI == nil || pv.Spec.CSI.Driver != s.Driver.Name()
	})
	leases, err := s.Client.CoordinationV1().Leases(s.Namespace).List(ctx, metav1.ListOptions{LabelSelector: wellknown.LabelOperationsOf})
	if err != nil {
		return state{}, err
	}
	return state{claims: claims.Items, pvs: own, volumes: s.Driver.Volumes(), leases: leases.Items}, nil
}

// waitSettled waits until state.unsettled finds no problem. After the timeout it reports the problems, with the calls for each
// leaked volume. The message says after what it waited.
func (s *environment) waitSettled(t *testing.T, after string) {
	t.Helper()
	var now state
	var left []string
	err := await.Poll(t.Context(), settleTimeout, func(ctx context.Context) (bool, error) {
		read, err := s.readState(ctx)
		if err == nil {
			now, left = read, read.unsettled()
		}
		return err == nil && len(left) == 0, nil
	})
	if err == nil {
		return
	}

	for _, volume := range now.volumes {
		if slices.Contains(left, "volume "+volume.ID+" ("+volume.Name+") has no PV") {
			t.Errorf("calls about %s:\n%s", volume.Name, history(s.Driver.Calls(), volume))
		}
	}
	t.Fatalf("after %s: %d problems remain after %s:\n%s", after, len(left), settleTimeout, strings.Join(left, "\n"))
}
