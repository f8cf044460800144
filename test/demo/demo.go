package main

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"time"

	"github.com/csi-sidecars/external-provisioner/test/node"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/console"
)

// demo is one run. The first group of fields is the configuration, the second is set during the run.
type demo struct {
	keep   bool
	onNode bool // start a node and run pods
	binDir string
	out    *console.Console

	dir         string
	cluster     *cluster.Cluster
	driver      *cluster.Process
	provisioner *cluster.Process
	node        *node.Node // nil without onNode
	stopProxy   func()     // nil unless the demo is a playground
	endpoint    string     // of the HTTP server of csi-provisioner
	pvName      string
	callsShown  int // number of bytes of the driver's log that were printed
}

// run runs all steps. When it returns, all programs that it has started are stopped.
func (d *demo) run(ctx context.Context) (err error) {
	if d.dir, err = os.MkdirTemp("", "demo-"); err != nil {
		return err
	}
	defer d.stop()
	return d.out.Run(ctx, d.steps())
}

func (d *demo) steps() []console.Step {
	steps := []console.Step{{Title: "Start a Kubernetes control plane on loopback ports", Do: d.startCluster}}
	if d.onNode {
		steps = append(steps, console.Step{Title: "Start a node, with containerd and kubelet", Do: d.startNode})
	}
	steps = append(steps,
		console.Step{Title: "Start a mock CSI driver and csi-provisioner", Do: d.startSidecar},
		console.Step{Title: "Create StorageClass " + className + " and a PVC that uses it", Do: d.createClaim},
		console.Step{Title: "Wait until the PVC is Bound", Do: d.waitBound})
	if d.onNode {
		steps = append(steps,
			console.Step{Title: "Write to the volume from a pod", Do: d.writeData},
			console.Step{Title: "Take a snapshot, and then overwrite the data", Do: d.takeSnapshot},
			console.Step{Title: "Restore the snapshot to another PVC, and read it from a pod", Do: d.restoreSnapshot})
	}
	steps = append(steps, console.Step{Title: "Show the result", Do: d.showObjects})
	if d.keep {
		return append(steps, console.Step{Title: "Keep running until you press Ctrl-C", Do: d.waitForInterrupt})
	}
	if d.onNode {
		steps = append(steps, console.Step{Title: "Delete the pods, the snapshot and the restored PVC", Do: d.deleteCopies})
	}
	return append(steps, console.Step{Title: "Delete the PVC, and wait until its volume is gone", Do: d.deleteClaim})
}

func (d *demo) logf(format string, args ...any) { d.out.Logf(format, args...) }

func (d *demo) println(format string, args ...any) { d.out.Indentf(format, args...) }

// waitForInterrupt blocks until ctx ends. It returns an error if the driver ends before, or csi-provisioner beside a node.
func (d *demo) waitForInterrupt(ctx context.Context) error {
	if d.onNode {
		for _, server := range []string{d.cluster.Config().Host, d.metricsURL()} {
			address, err := url.Parse(server)
			if err == nil {
				err = node.ServeMachine(address.Host)
			}
			if err != nil {
				return err
			}
		}
	}
	kubectl := fmt.Sprintf("%s/cluster/kubectl --kubeconfig %s", d.binDir, d.cluster.Kubeconfig())
	d.println("kubeconfig: %s", d.cluster.Kubeconfig())
	d.println("metrics:    %s", d.metricsURL())
	d.println("logs:       %s/*.log", d.dir)
	d.println("")
	d.println("%s get pvc,pv,storageclass,events", kubectl)
	d.println("%s delete pvc %s", kubectl, claimName)
	if d.isPlayground() {
		return d.play(ctx)
	}
	select {
	case <-ctx.Done():
		return nil // The expected end.
	case <-d.driver.Done():
		return fmt.Errorf("the driver exited:\n%s", d.driver.Log())
	case <-d.provisioner.Done():
		return fmt.Errorf("csi-provisioner exited:\n%s", d.provisioner.Log())
	}
}

// stop stops all programs, each before those that it depends on.
func (d *demo) stop() {
	d.out.Printf("\n")
	for _, p := range []struct {
		name    string
		process *cluster.Process
	}{{"csi-provisioner", d.provisioner}, {"the driver", d.driver}} {
		if p.process != nil {
			code := p.process.Stop(30 * time.Second)
			d.logf("%s stopped (exit code %d)", p.name, code)
		}
	}
	if d.stopProxy != nil {
		d.stopProxy()
	}
	if d.cluster != nil {
		d.cluster.Stop()
		d.logf("the control plane stopped")
	}
	if !d.onNode { // With a node, node.Main removes the directory.
		_ = os.RemoveAll(d.dir) // Leftover temporary files are harmless.
	}
}
