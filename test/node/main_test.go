//go:build node

package node

import (
	"context"
	"os"
	"sync"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

func TestMain(m *testing.M) {
	if os.Getenv(accessVariable) != "" { // a child process of TestSanity, which is in the namespaces of its parent
		os.Exit(m.Run())
	}
	os.Exit(Main(func() int {
		return sidecar.Main(func() int { return cluster.Main(m, cluster.Options{Scheduler: true, Nodes: true}) })
	}))
}

// sharedNode returns the node for all tests and starts it in the first call. The kernel ends it with the program.
func sharedNode(t *testing.T) *Node {
	t.Helper()
	node, err := startOnce(cluster.Shared(t))
	if err != nil {
		t.Fatal(err)
	}
	return node
}

var (
	nodeOnce    sync.Once
	startedNode *Node
	errStart    error
)

func startOnce(c *cluster.Cluster) (*Node, error) {
	nodeOnce.Do(func() {
		if startedNode, errStart = Start(context.Background(), c, ""); errStart == nil {
			_, errStart = startedNode.StartSidecar("snapshot-controller", "snapshot-controller")
		}
	})
	return startedNode, errStart
}
