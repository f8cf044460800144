package cluster

import (
	"context"
	"fmt"
	"os"
	"sync"
	"testing"
)

// shared is the control plane of the test process.
var shared struct {
	mu      sync.Mutex
	allowed bool // Main is running
	opts    Options
	cluster *Cluster
	err     error
}

// Main runs the tests of a package that share a control plane, stops the control plane, and returns the exit code. The
// first call of Shared starts the control plane. If tests fail, Main keeps the directory with the logs and prints its
// path. Call it in TestMain:
//
//	func TestMain(m *testing.M) { os.Exit(cluster.Main(m, cluster.Options{Scheduler: true})) }
func Main(m *testing.M, opts Options) (exitCode int) {
	shared.mu.Lock()
	shared.allowed, shared.opts = true, opts
	shared.mu.Unlock()
	exitCode = m.Run()
	shared.mu.Lock()
	defer shared.mu.Unlock()
	shared.allowed = false
	if shared.cluster == nil {
		return exitCode
	}
	shared.cluster.reportLeftoverPVs()
	if exitCode != 0 && shared.cluster.removeDir {
		shared.cluster.removeDir = false
		fmt.Fprintln(os.Stderr, "Logs of the control plane are in", shared.cluster.dir)
	}
	shared.cluster.Stop()
	return exitCode
}

// Shared returns the control plane that the tests of this process share. It has the CRDs of InstallCRDs. Tests must use
// their own namespaces, and their own names for classes, nodes and drivers. The test fails if the control plane cannot
// be started, or if TestMain doesn't call Main.
func Shared(tb testing.TB) *Cluster {
	tb.Helper()
	Integration(tb)
	shared.mu.Lock()
	defer shared.mu.Unlock()
	if !shared.allowed {
		tb.Fatal("cluster.Shared needs a TestMain that calls cluster.Main")
	}
	if shared.cluster == nil && shared.err == nil {
		shared.cluster, shared.err = startShared(shared.opts)
	}
	if shared.err != nil {
		tb.Fatal(shared.err)
	}
	return shared.cluster
}

// startShared uses a new context, because the cluster must outlive the test that starts it.
func startShared(opts Options) (*Cluster, error) {
	ctx := context.Background()
	opts.thrifty = testing.Short()
	c, err := Start(ctx, opts)
	if err != nil {
		return nil, err
	}
	err = c.InstallCRDs(ctx)
	if err == nil && !testing.Short() {
		err = c.prepareOpenAPI(ctx)
	}
	if err != nil {
		c.Stop()
		return nil, err
	}
	c.isShared = true
	return c, nil
}

// prepareOpenAPI makes the API server build the OpenAPI v2 document, with which kubectl validates a List.
// It does so at the first request. Beside the long tests, that can take longer than kubectl waits.
func (c *Cluster) prepareOpenAPI(ctx context.Context) error {
	const protobuf = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"
	request := c.clientset.CoreV1().RESTClient().Get().AbsPath("/openapi/v2").SetHeader("Accept", protobuf)
	if _, err := request.DoRaw(ctx); err != nil {
		return fmt.Errorf("read the OpenAPI document: %w", err)
	}
	return nil
}

// StartForTest starts a control plane for one test, for example for a test that restarts the API server. It is stopped
// when the test ends.
func StartForTest(tb testing.TB, opts Options) *Cluster {
	tb.Helper()
	Integration(tb)
	c, err := Start(tb.Context(), opts)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(c.Stop)
	return c
}
