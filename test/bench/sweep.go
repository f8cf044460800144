package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/csi-sidecars/external-provisioner/test/cluster"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
)

// bench is the configuration of a run.
type bench struct {
	binary, out, args      string
	against                string // another program to compare with; empty for none
	rounds                 int    // number of measurements of each program, with against
	claims, nodes, foreign sizes
	own, fleet             sizes
	immediate              bool // see world
	defaultLimits          bool // pass no rate limits to the program
	each                   int
	idle                   time.Duration // how long to measure the idle program
	rtt                    time.Duration // added between the program and the API server
	outage                 time.Duration // of the storage system, in the scenarios that have one
	waits                  selection
	scale                  float64   // for the sizes of waits
	log                    io.Writer // progress messages
}

// dimension is the property of the cluster that a sweep changes.
type dimension string

const (
	overClaims  dimension = "claims"
	overNodes   dimension = "nodes"
	overForeign dimension = "foreign claims"
	overOwn     dimension = "own volumes"
	overFleet   dimension = "instances"
)

// sweep is a series of measurements on one control plane.
type sweep struct {
	Over  dimension
	sizes sizes
}

// highLimits are rate limits that delay nothing.
var highLimits = []string{"--kube-api-qps=1000", "--kube-api-burst=2000"}

// caseLimit is the timeout of one measurement, without its idle time.
const caseLimit = 15 * time.Minute

// sweep measures all sizes on a new control plane. With two programs, the results are those of the last round.
func (b *bench) sweep(ctx context.Context, s sweep) ([]result, []comparison, error) {
	w, err := b.startWorld(ctx, cluster.Options{})
	if err != nil {
		return nil, nil, err
	}
	defer w.stop()
	w.fleet = s.Over == overFleet
	w.topology = w.fleet || s.Over == overNodes
	w.immediate = b.immediate
	var results []result
	var comparisons []comparison
	for _, size := range s.sizes {
		n := b.each
		switch s.Over {
		case overClaims:
			n = size
		case overNodes, overFleet:
			err = w.growNodes(ctx, size)
		case overForeign:
			err = w.growForeign(ctx, size)
		case overOwn:
			err = w.growOwn(ctx, size)
		}
		if err != nil {
			return nil, nil, err
		}
		fmt.Fprintf(b.log, "%s: %d, making and deleting %d volumes\n", s.Over, size, n)
		rounds, err := b.inTurn(ctx, w, n)
		if err != nil {
			return nil, nil, fmt.Errorf("%d %s: %w", size, s.Over, err)
		}
		for i := range rounds {
			rounds[i].ours.Over, rounds[i].ours.Size = s.Over, size
		}
		results = append(results, rounds[len(rounds)-1].ours)
		if b.against != "" {
			comparisons = append(comparisons, compare(rounds))
		}
	}
	return results, comparisons, nil
}

// inTurn measures the program once. With two programs, it measures them alternately, so that other load on the machine
// affects both.
func (b *bench) inTurn(ctx context.Context, w *world, n int) ([]pair, error) {
	if b.against == "" {
		r, err := b.measure(ctx, b.binary, w, n)
		return []pair{{ours: r}}, err
	}
	rounds := make([]pair, b.rounds)
	for i := range rounds {
		var err error
		if rounds[i].ours, err = b.measure(ctx, b.binary, w, n); err != nil {
			return nil, err
		}
		if rounds[i].other, err = b.measure(ctx, b.against, w, n); err != nil {
			return nil, fmt.Errorf("%s: %w", b.against, err)
		}
	}
	return rounds, nil
}

// measure runs a program for one case.
func (b *bench) measure(ctx context.Context, binary string, w *world, n int) (result, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, caseLimit+b.idle, fmt.Errorf("not done after %s", caseLimit+b.idle))
	defer cancel()
	dir, err := os.MkdirTemp("", "bench-")
	if err != nil {
		return result{}, err
	}
	defer func() { _ = os.RemoveAll(dir) }() // best effort: it is a temporary directory
	s := make(subject, 1)
	if w.fleet {
		s = make(subject, w.nodes)
	}
	var limits []string
	if !b.defaultLimits {
		limits = highLimits
	}
	for i := range s {
		driver, err := w.startDriver(dir, nodeName(i)) //nolint:contextcheck // each call has the context of its stream
		if err != nil {
			return result{}, err
		}
		defer driver.Stop()
		if s[i], err = b.startInstance(binary, w, driver.Socket(), nodeName(i), limits...); err != nil {
			return result{}, err
		}
		defer s[i].process.Stop(30 * time.Second)
	}
	return s.measure(ctx, w, n, b.idle)
}

// startDriver starts the driver of a node, with its socket in dir.
func (w *world) startDriver(dir, node string, changes ...func(*memdriver.Config)) (*memdriver.Driver, error) {
	cfg := memdriver.Config{Name: driverName, NodeID: node, Socket: filepath.Join(dir, node+".sock"), Capabilities: []memdriver.Capability{memdriver.CreateDelete}}
	if w.topology {
		cfg.Topology = map[string]string{topologyKey: node}
	}
	for _, change := range changes {
		change(&cfg)
	}
	driver, err := memdriver.New(cfg)
	if err != nil {
		return nil, err
	}
	return driver, driver.Start()
}

// startInstance starts the program that is measured, with its log beside the socket.
func (b *bench) startInstance(binary string, w *world, socket, node string, extra ...string) (*instance, error) {
	port, err := cluster.FreePort()
	if err != nil {
		return nil, err
	}
	address := fmt.Sprintf("127.0.0.1:%d", port)
	args := []string{"--csi-address=" + socket, "--kubeconfig=" + w.proxy.kubeconfig, "--http-endpoint=" + address, "--v=2"}
	args = append(args, extra...)
	if w.fleet {
		args = append(args, "--node-deployment")
	}
	p, err := cluster.StartProcess(cluster.Command{
		Name: "csi-provisioner", Path: binary, Args: append(args, strings.Fields(b.args)...), Env: []string{"NODE_NAME=" + node}, LogFile: socket + ".log",
	})
	if err != nil {
		return nil, err
	}
	return &instance{process: p, address: address}, nil
}
