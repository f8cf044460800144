package integration

import (
	"os"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// All tests share one control plane, so each test has its own namespace and names for cluster-scoped objects.
func TestMain(m *testing.M) { os.Exit(cluster.Main(m, cluster.Options{Scheduler: true})) }
