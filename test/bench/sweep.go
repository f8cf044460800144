package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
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
	objects                objectKind    // what the existing volumes imitate
	waits                  selection
	scales                 []float64 // for the sizes of waits
	log                    io.Writer // progress messages
}

// sweep is a series of measurements on one control plane.
type sweep struct {
	over            string // the property of the cluster that grows
	sizes           sizes
	grow            func(*world, context.Context, int) error // nil if the sizes are the numbers of claims to create
	topology, fleet bool                                     // see world
}

func (b *bench) sweeps() []sweep {
	return []sweep{
		{over: "claims", sizes: b.claims},
		{over: "nodes", sizes: b.nodes, grow: (*world).growNodes, topology: true},
		{over: "foreign claims", sizes: b.foreign, grow: (*world).growForeign},
		{over: "own volumes", sizes: b.own, grow: (*world).growOwn},
		{over: "instances", sizes: b.fleet, grow: (*world).growNodes, topology: true, fleet: true},
	}
}

// highLimits are rate limits that delay nothing.
var highLimits = []string{"--kube-api-qps=1000", "--kube-api-burst=2000"}

// caseLimit is the timeout of one measurement, without its idle time.
const caseLimit = 15 * time.Minute

// sweep measures all sizes on a new control plane.
func (b *bench) sweep(ctx context.Context, s sweep) (all []row, _ error) {
	if len(s.sizes) == 0 {
		return nil, nil
	}
	w, err := b.startWorld(ctx, cluster.Options{})
	if err != nil {
		return nil, err
	}
	defer w.stop()
	w.topology, w.fleet, w.immediate = s.topology, s.fleet, b.immediate

	for _, size := range s.sizes {
		n := size
		if s.grow != nil {
			n = b.each
			if err := s.grow(w, ctx, size); err != nil {
				return nil, fmt.Errorf("create %d %s: %w", size, s.over, err)
			}
		}
		rows, err := b.inTurn(s.over, size, func(binary string) ([]figure, error) { return b.measure(ctx, binary, w, n) })
		if err != nil {
			return nil, err
		}
		all = append(all, rows...)
	}
	return all, nil
}

// measure runs a program for one case.
func (b *bench) measure(ctx context.Context, binary string, w *world, n int) ([]figure, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, caseLimit+b.idle, fmt.Errorf("not done after %s", caseLimit+b.idle))
	defer cancel()
	dir, err := os.MkdirTemp("", "bench-")
	if err != nil {
		return nil, err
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
			return nil, err
		}
		defer driver.Stop()
		if s[i], err = b.startInstance(binary, w, driver.Socket(), nodeName(i), limits...); err != nil {
			return nil, err
		}
		defer s[i].process.Stop(30 * time.Second)
	}
	turn := &stage{world: w, program: s}
	err = turn.measureVolumes(ctx, n, b.idle)
	return turn.figures, err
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
