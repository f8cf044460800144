package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

const (
	// Name is the name of the node, and the node ID of its drivers.
	Name = "node-1"
	// RegistrationDir is the directory in which kubelet finds the registration sockets of drivers.
	RegistrationDir = "/var/lib/kubelet/plugins_registry"
)

// Node is a kubelet with its containerd. Its methods are for one caller at a time.
type Node struct {
	cluster    *cluster.Cluster
	binDir     string
	containerd *cluster.Process
	kubelet    *cluster.Process
}

// Start starts a node and waits until it is Ready. The cluster must have Options.Nodes, and the caller must run in Main. binDir is the
// directory with the node's programs; "" for bin/node of the repository. Logs are written to the directory of the cluster. ctx limits
// only Start; the node runs until Stop or the end of the program.
func Start(ctx context.Context, c *cluster.Cluster, binDir string) (*Node, error) {
	if !isolated {
		return nil, errors.New("start a node: the program does not run in node.Main")
	}
	if binDir == "" {
		root, err := cluster.RepoRoot()
		if err != nil {
			return nil, err
		}
		binDir = filepath.Join(root, "bin", "node")
	}
	if _, err := os.Stat(filepath.Join(binDir, "kubelet")); err != nil {
		return nil, fmt.Errorf("%w: run `make node-binaries`", err)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, 2*time.Minute, errors.New("two minutes have passed"))
	defer cancel()
	n := &Node{cluster: c, binDir: binDir}
	if err := errors.Join(n.serveService(), n.startContainerd(ctx), n.StartKubelet(ctx)); err != nil {
		n.Stop()
		return nil, fmt.Errorf("start a node: %w", err)
	}
	return n, nil
}

// startContainerd starts containerd and imports the images.
func (n *Node) startContainerd(ctx context.Context) (err error) {
	if err := writeConfig(); err != nil {
		return err
	}
	n.containerd, err = n.start("containerd", "--config="+containerdFile)
	if err != nil {
		return err
	}
	if err := n.containerd.WaitReady(ctx, func(ctx context.Context) error { return n.ctr(ctx, "version") }); err != nil {
		return err
	}
	images := filepath.Join(n.cluster.Dir(), "images.tar")
	if err := writeImages(images, n.binDir); err != nil {
		return err
	}
	return n.ctr(ctx, "images", "import", images)
}

// StartKubelet starts kubelet and waits until the node is Ready. It may be called again after StopKubelet.
func (n *Node) StartKubelet(ctx context.Context) (err error) {
	start := time.Now()
	n.kubelet, err = n.start("kubelet",
		"--config="+kubeletFile, "--kubeconfig="+n.cluster.Kubeconfig(), "--hostname-override="+Name, "--node-ip="+Address, "--v=2")
	if err != nil {
		return err
	}
	return n.kubelet.WaitReady(ctx, func(ctx context.Context) error {
		node, err := n.cluster.Client().CoreV1().Nodes().Get(ctx, Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if !readySince(node.Status.Conditions, start) {
			return fmt.Errorf("the conditions of the node are %v", node.Status.Conditions)
		}
		return nil
	})
}

// readySince reports whether a kubelet has reported Ready since start. The API stores whole seconds, so a report in
// the second of the start must count: the next one comes five minutes later.
func readySince(conditions []corev1.NodeCondition, start time.Time) bool {
	start = start.Truncate(time.Second)
	for _, condition := range conditions {
		if condition.Type == corev1.NodeReady {
			return condition.Status == corev1.ConditionTrue && !condition.LastHeartbeatTime.Time.Before(start)
		}
	}
	return false
}

// StopKubelet stops only kubelet; pods continue.
func (n *Node) StopKubelet() { n.kubelet.Stop(10 * time.Second) }

// Stop stops kubelet and containerd. Pods continue until the program ends.
func (n *Node) Stop() {
	for _, process := range []*cluster.Process{n.kubelet, n.containerd} {
		if process != nil {
			process.Stop(10 * time.Second)
		}
	}
}

// StartSidecar starts a program of binDir, such as csi-resizer, with admin rights. name must be unique; the log file is called like it.
func (n *Node) StartSidecar(name, program string, args ...string) (*cluster.Process, error) {
	return cluster.StartProcess(cluster.Command{
		Name: name, Path: filepath.Join(n.binDir, program), Args: append([]string{"--kubeconfig=" + n.cluster.Kubeconfig()}, args...),
		LogFile: n.cluster.LogFile(name),
	})
}

func (n *Node) start(name string, args ...string) (*cluster.Process, error) {
	return cluster.StartProcess(cluster.Command{
		Name: name, Path: filepath.Join(n.binDir, name), Args: args, LogFile: n.cluster.LogFile(name),
		// containerd finds its shim in PATH.
		Env: []string{"PATH=" + n.binDir + ":" + os.Getenv("PATH") + ":/usr/sbin:/sbin"},
	})
}

// ctr runs containerd's client, because images cannot be imported through CRI.
func (n *Node) ctr(ctx context.Context, args ...string) error {
	command := exec.CommandContext(ctx, filepath.Join(n.binDir, "ctr"), append([]string{"--namespace=k8s.io"}, args...)...)
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("ctr %s: %w: %s", args[0], err, out)
	}
	return nil
}
