// Package e2e tests the whole program: the built binary runs as a process with its own service account and the
// shipped RBAC rules, on a real control plane, with claims and pods as users create them.
package e2e

import (
	"os"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

func TestMain(m *testing.M) {
	os.Exit(sidecar.Main(func() int { return cluster.Main(m, cluster.Options{Scheduler: true}) }))
}
