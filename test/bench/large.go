package main

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"google.golang.org/grpc/codes"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// largeCluster is a scenario in which the program goes through some phases beside many objects.
type largeCluster struct {
	fill   func(ctx context.Context, w *world, size int) error
	phases []phase
}

// phase is something that happens to the program. run returns how long a user had to wait after it.
type phase struct {
	name string
	run  func(*largeStage, context.Context) (time.Duration, error)
}

var (
	allPhases = []phase{
		{"start", (*largeStage).firstStart},
		{"short outage", (*largeStage).refuseConnections},
		{"API server restart", (*largeStage).restartAPIServer},
		{"start and deletion", (*largeStage).startWithDeletions},
	}
	onlyStart, withoutDeletion = allPhases[:1], allPhases[:3]
)

// fillCentral gives 50,000 volumes 2,000 nodes and 20,000 snapshots.
func fillCentral(ctx context.Context, w *world, size int) error {
	w.zones = 3
	if err := fillVolumes(ctx, w, size, size/25); err != nil {
		return err
	}
	return w.addSnapshots(ctx, size*2/5)
}

// fleetNodes is the size of a node deployment. It doesn't follow the number of volumes, so that a
// difference between two sizes is that of the volumes alone.
const fleetNodes = 5000

func fillFleet(ctx context.Context, w *world, size int) error {
	w.fleet = true
	return fillVolumes(ctx, w, size, min(size, fleetNodes))
}

func fillFleetReleased(ctx context.Context, w *world, size int) error {
	w.released = true
	return fillFleet(ctx, w, size)
}

func fillFleetPending(ctx context.Context, w *world, size int) error {
	w.fleet = true
	if err := fillVolumes(ctx, w, 1, min(size, fleetNodes)); err != nil {
		return err
	}
	return w.addPending(ctx, size)
}

func fillFleetRebinding(ctx context.Context, w *world, size int) error {
	classes := w.cluster.Client().StorageV1().StorageClasses()
	if err := cluster.Modify(ctx, className, classes.Get, classes.Update, func(c *storagev1.StorageClass) {
		c.Annotations = map[string]string{wellknown.AnnRebind: "true", wellknown.AnnDeleteDelay: "24h"}
	}); err != nil {
		return err
	}
	return fillFleet(ctx, w, size)
}

func fillPending(ctx context.Context, w *world, size int) error {
	if err := fillVolumes(ctx, w, 1, 1); err != nil {
		return err
	}
	return w.addPending(ctx, size)
}

func fillSnapshots(ctx context.Context, w *world, size int) error {
	if err := fillVolumes(ctx, w, 1, 1); err != nil {
		return err
	}
	return w.addSnapshots(ctx, size)
}

// fillVolumes stops kube-controller-manager once that has bound the first volume. Its own lists and
// resyncs would hide what the program costs the API server.
func fillVolumes(ctx context.Context, w *world, volumes, nodes int) error {
	if err := w.growOwn(ctx, 1); err != nil {
		return err
	}
	w.cluster.ControllerManager().Stop(0)
	if err := w.growNodes(ctx, max(nodes, 1)); err != nil {
		return err
	}
	return w.growOwn(ctx, volumes)
}

// playLarge fills a cluster, and lets the programs take turns in it.
func (b *bench) playLarge(ctx context.Context, sc scenario) ([]row, error) {
	w, err := b.startWorld(ctx, cluster.Options{APIServerArgs: []string{"--profiling"}}) // for collectGarbage
	if err != nil {
		return nil, err
	}
	defer w.stop()
	if err := sc.large.fill(ctx, w, sc.size); err != nil {
		return nil, err
	}

	// Unlike the proxy, a relay can refuse connections, and takes almost no CPU time.
	relay, err := w.cluster.NewRelay()
	if err != nil {
		return nil, err
	}
	relay.SetDelay(b.rtt)
	defer relay.Close()
	admin, kubeconfig := w.cluster.Config(), filepath.Join(w.cluster.Dir(), "relay.kubeconfig")
	if err := errors.Join(relay.Open(), writeKubeconfig(kubeconfig, relay.URL(), admin.CAData, admin.BearerToken)); err != nil {
		return nil, err
	}

	driver, err := w.startDriver(w.cluster.Dir(), nodeName(0), func(c *memdriver.Config) { //nolint:contextcheck // Each call has the context of its stream.
		c.Topology, c.IDPrefix = map[string]string{topologyKey: w.segment(0)}, "new-"
		if !w.fleet {
			c.Capabilities = append(c.Capabilities, memdriver.Publish, memdriver.Snapshot)
		}
	})
	if err != nil {
		return nil, err
	}
	defer driver.Stop()
	failPending := memdriver.Fail(createVolume, codes.Internal, 0)
	failPending.When = func(c memdriver.Call) bool { return c.Create().GetParameters()["backend"] == secondClass }
	driver.Add(failPending)

	return b.inTurn(sc.name, sc.size, func(binary string) ([]figure, error) {
		s := &largeStage{relay: relay, world: w, launch: func(args ...string) (*instance, error) {
			return b.startInstance(binary, w, driver.Socket(), nodeName(0), append(args, "--kubeconfig="+kubeconfig)...)
		}}
		err := s.playPhases(ctx, sc.large.phases)
		return s.figures, err
	})
}
