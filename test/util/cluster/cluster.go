package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
)

// Options configures a control plane. The zero value starts etcd, kube-apiserver and kube-controller-manager.
type Options struct {
	// BinDir is the directory of the binaries. Default: $CLUSTER_BIN, else bin/cluster in the repository.
	BinDir string
	// Dir is the directory for data, logs, keys and kubeconfigs. Default: a temporary directory that Stop removes.
	Dir string
	// Scheduler also starts kube-scheduler.
	Scheduler bool
	// Nodes prepares the control plane for a kubelet: it runs all controllers, and allows privileged pods, logs and
	// exec.
	Nodes bool
	// NoControllerManager omits kube-controller-manager. Then claims are not bound, service accounts are not created
	// and garbage is not collected.
	NoControllerManager bool
	// APIServerArgs and ControllerManagerArgs are additional arguments. They override the default arguments.
	APIServerArgs, ControllerManagerArgs []string
	// EtcdProxy connects the API server to etcd through a Relay; see Cluster.EtcdProxy.
	EtcdProxy bool
	// Logf, if not nil, logs each step of Start. The format has no trailing newline.
	Logf func(format string, args ...any)

	// thrifty saves CPU time at the cost of memory and of fairness among clients. It is not for measurements.
	thrifty bool
}

// Cluster is a running control plane. Its methods are safe for concurrent use unless noted otherwise.
type Cluster struct {
	opts      Options
	binDir    string
	dir       string
	removeDir bool
	isShared  bool
	pki       *pki
	ports     ports
	etcdProxy *Relay // nil without Options.EtcdProxy
	admin     *rest.Config
	clientset *kubernetes.Clientset
	version   *version.Version

	mu        sync.Mutex
	processes map[string]*Process // by name of the binary; guarded by mu
}

// Start starts a control plane and waits until it is ready to bind claims and create service accounts, which takes
// about five seconds. ctx applies only to Start: the cluster runs until Stop. If Start returns an error, no process is
// left running.
func Start(ctx context.Context, opts Options) (*Cluster, error) {
	const tries = 3
	for try := 1; ; try++ {
		c, err := start(ctx, opts)
		// Another process may have taken one of the free ports.
		if err == nil || try == tries || !errors.Is(err, errEnded) {
			return c, err
		}
		if opts.Logf != nil {
			opts.Logf("another try, since %v", err)
		}
	}
}

func start(ctx context.Context, opts Options) (*Cluster, error) {
	want := []string{etcdBinary, apiServerBinary}
	if !opts.NoControllerManager {
		want = append(want, controllerManagerBinary)
	}
	if opts.Scheduler {
		want = append(want, schedulerBinary)
	}
	binDir, err := findBinaries(opts.BinDir, want...)
	if err != nil {
		return nil, err
	}
	c := &Cluster{opts: opts, binDir: binDir, dir: opts.Dir, processes: map[string]*Process{}}
	if err := c.prepare(); err != nil {
		c.Stop()
		return nil, fmt.Errorf("start a control plane: %w", err)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, 2*time.Minute, errors.New("two minutes have passed"))
	defer cancel()
	for _, name := range want {
		begin := time.Now()
		if err := c.startComponent(ctx, name); err != nil {
			c.Stop()
			return nil, fmt.Errorf("start a control plane: %w", err)
		}
		if opts.Logf != nil {
			opts.Logf("%s is ready (%.1fs)", name, time.Since(begin).Seconds())
		}
	}
	if c.version, err = c.readVersion(); err != nil {
		c.Stop()
		return nil, fmt.Errorf("start a control plane: %w", err)
	}
	return c, nil
}

// prepare creates the directory, the keys and the clients, and selects the ports.
func (c *Cluster) prepare() (err error) {
	if c.dir == "" {
		c.removeDir = true
		if c.dir, err = os.MkdirTemp("", "control-plane-"); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(c.dir, 0o700); err != nil {
		return err
	}
	if c.pki, err = newPKI(c.dir); err != nil {
		return err
	}
	if c.ports, err = freePorts(); err != nil {
		return err
	}
	if c.opts.EtcdProxy {
		if c.etcdProxy, err = newRelay(c.ports.etcd); err != nil {
			return err
		}
		if err := c.etcdProxy.Open(); err != nil {
			return err
		}
	}
	c.admin = &rest.Config{
		Host:        fmt.Sprintf("https://127.0.0.1:%d", c.ports.apiServer),
		BearerToken: c.pki.token,
		CAData:      c.pki.caCert,
		QPS:         -1,
		UserAgent:   "test-admin",
	}
	if c.clientset, err = kubernetes.NewForConfig(c.admin); err != nil {
		return err
	}
	return c.writeKubeconfig(c.Kubeconfig(), c.pki.token, "default")
}

// startComponent starts one program and waits until it is ready.
func (c *Cluster) startComponent(ctx context.Context, name string) error {
	args, ready, err := c.component(name)
	if err != nil {
		return err
	}
	env := []string{"KUBE_CACHE_MUTATION_DETECTOR=false"} // It is costly, and meant for the code under test.
	if c.opts.thrifty {
		env = append(env, "GOGC=300")
	}
	p, err := StartProcess(Command{
		Name: name, Path: filepath.Join(c.binDir, name), Args: args, Dir: c.dir, LogFile: c.LogFile(name), Env: env,
	})
	if err != nil {
		return err
	}
	c.mu.Lock()
	c.processes[name] = p
	c.mu.Unlock()
	return p.WaitReady(ctx, ready)
}

// Stop kills all components and removes the temporary directory. It may be called more than once.
func (c *Cluster) Stop() {
	for _, name := range []string{schedulerBinary, controllerManagerBinary, apiServerBinary, etcdBinary} {
		if p := c.process(name); p != nil {
			p.Stop(0)
		}
	}
	if c.etcdProxy != nil {
		c.etcdProxy.Close()
	}
	if c.removeDir {
		_ = os.RemoveAll(c.dir) // best effort: it is a temporary directory
	}
}

// StopAPIServer stops only kube-apiserver, with a short grace period. etcd keeps the state. It must not be called
// concurrently with StartAPIServer.
func (c *Cluster) StopAPIServer() {
	c.process(apiServerBinary).Stop(2 * time.Second)
}

// StartAPIServer restarts kube-apiserver on the same port after StopAPIServer, and waits until it is ready.
func (c *Cluster) StartAPIServer(ctx context.Context) error {
	if c.process(apiServerBinary).Running() {
		return fmt.Errorf("start %s: it is running", apiServerBinary)
	}
	return c.startComponent(ctx, apiServerBinary)
}

// Dir returns the directory with logs, keys and kubeconfigs.
func (c *Cluster) Dir() string { return c.dir }

// LogFile returns the log file of a component, such as "etcd" or "kube-apiserver".
func (c *Cluster) LogFile(name string) string { return filepath.Join(c.dir, name+".log") }

// Config returns a copy of the admin's client configuration. The admin is in the group system:masters and has no rate
// limit.
func (c *Cluster) Config() *rest.Config { return rest.CopyConfig(c.admin) }

// Client returns the admin's client.
func (c *Cluster) Client() kubernetes.Interface { return c.clientset }

// PIDs returns the process IDs of the running components, sorted.
func (c *Cluster) PIDs() []int {
	c.mu.Lock()
	defer c.mu.Unlock()
	var pids []int
	for _, p := range c.processes {
		if p.Running() {
			pids = append(pids, p.PID())
		}
	}
	slices.Sort(pids)
	return pids
}

func (c *Cluster) process(name string) *Process {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.processes[name]
}

// ControllerManager returns the process of kube-controller-manager, for a test that suspends it.
func (c *Cluster) ControllerManager() *Process { return c.process(controllerManagerBinary) }

// APIServer returns the current process of kube-apiserver.
func (c *Cluster) APIServer() *Process { return c.process(apiServerBinary) }
