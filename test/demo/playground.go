package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/csi-sidecars/external-provisioner/test/util/csiproxy"
)

// The files by which docs/quickstart.md steers the demo. The first is in the folder of the programs, the others in the demo's own.
const (
	// envFile sets up a shell for the demo.
	envFile = "demo.env"
	// pidFile has the process ID of csi-provisioner.
	pidFile = "csi-provisioner.pid"
	// hangFile holds back the driver's answers to CreateVolume for as long as it exists.
	hangFile = "hang"
)

// isPlayground reports whether users can follow the manual on this demo. With a node, its programs run in namespaces of their
// own, where a shell of the machine can't reach them.
func (d *demo) isPlayground() bool { return d.keep && !d.onNode }

// startProxy serves the socket that csi-provisioner calls, and passes the calls on to the driver.
func (d *demo) startProxy() error {
	driver, err := csiproxy.Dial(d.socket())
	if err != nil {
		return err
	}
	stopping := make(chan struct{})
	stop, err := csiproxy.Serve(d.sidecarSocket(), driver, func(ctx context.Context, call csiproxy.Call) ([]byte, error) {
		response, err := call.Forward(ctx)
		if call.Method == "CreateVolume" {
			d.hang(stopping)
		}
		return response, err
	})
	if err != nil {
		return errors.Join(err, driver.Close())
	}
	d.stopProxy = func() {
		close(stopping)
		stop()
		_ = driver.Close() // Nothing uses the connection any more.
	}
	return nil
}

// hang returns when hangFile does not exist, or when stopping is closed.
func (d *demo) hang(stopping <-chan struct{}) {
	for {
		if _, err := os.Stat(filepath.Join(d.dir, hangFile)); err != nil {
			return
		}
		select {
		case <-stopping:
			return
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func (d *demo) writePID() error {
	return os.WriteFile(filepath.Join(d.dir, pidFile), []byte(strconv.Itoa(d.provisioner.PID())+"\n"), 0o600)
}

// writeEnvFile writes the file that gives a shell kubectl, the plugin and the kubeconfig, and returns its path.
func (d *demo) writeEnvFile() (string, error) {
	binDir, err := filepath.Abs(d.binDir)
	if err != nil {
		return "", err
	}
	programs := filepath.Join(d.dir, "bin")
	if err := os.Mkdir(programs, 0o700); err != nil {
		return "", err
	}
	for name, program := range map[string]string{
		"kubectl": "cluster/kubectl", "csi-provisioner": "csi-provisioner", "kubectl-csi_provisioner": "csi-provisioner",
	} {
		if err := os.Symlink(filepath.Join(binDir, program), filepath.Join(programs, name)); err != nil {
			return "", err
		}
	}
	text := fmt.Sprintf("export DEMO=%s\nexport KUBECONFIG=%s\nexport PATH=%s:\"$PATH\"\n",
		shellQuote(d.dir), shellQuote(d.cluster.Kubeconfig()), shellQuote(programs))
	path := filepath.Join(d.binDir, envFile)
	return path, os.WriteFile(path, []byte(text), 0o600)
}

func shellQuote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }

// play stands in for the parts of a cluster that the demo lacks, until ctx ends: for kubelet, which restarts a sidecar that was
// killed, and for the snapshot controller.
func (d *demo) play(ctx context.Context) error {
	snapshots, err := newSnapshotter(d.cluster.Config(), d.socket())
	if err != nil {
		return err
	}
	defer snapshots.close()
	// The file stays after the end, so that a shell that reads it too late fails to connect, and does not reach another cluster.
	path, err := d.writeEnvFile()
	if err != nil {
		return err
	}
	d.println("")
	d.println("To follow docs/quickstart.md, run this in another terminal: . %s", path)
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-time.After(500 * time.Millisecond):
			snapshots.takeAll(ctx, d.logf)
		case <-d.driver.Done():
			return fmt.Errorf("the driver exited:\n%s", d.driver.Log())
		case <-d.provisioner.Done():
			if err := d.restartProvisioner(ctx); err != nil && ctx.Err() == nil {
				return err
			}
		}
	}
	return nil
}

func (d *demo) restartProvisioner(ctx context.Context) error {
	d.logf("csi-provisioner exited; restarting it")
	return d.startProvisioner(ctx)
}
