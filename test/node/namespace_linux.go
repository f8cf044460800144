package node

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// dirVariable is the environment variable with the node's directory for the child process of Main.
const dirVariable = "NODE_DIR"

// isolated reports whether this process runs in the namespaces that Main creates.
var isolated bool

// Main calls run in a child process and returns its exit code. The child is the same program, as the first process in new PID, mount
// and network namespaces. When it ends, the kernel kills its processes and removes its mounts and network interfaces. Then Main
// removes the node's directory. After a failure it keeps the logs and prints their path.
func Main(run func() int) (exitCode int) {
	if dir := os.Getenv(dirVariable); dir != "" {
		isolated = true
		if err := errors.Join(os.Unsetenv(dirVariable), prepareNamespaces(dir)); err != nil {
			fmt.Fprintln(os.Stderr, "prepare the node's namespaces:", err)
			return 1
		}
		return run()
	}
	if os.Geteuid() != 0 {
		fmt.Fprintln(os.Stderr, "a node needs root, for its mounts and network")
		return 1
	}
	if groups := cgroups(); len(groups) > 0 {
		fmt.Fprintf(os.Stderr, "%s exists, so another kubelet runs here. Two kubelets would remove each other's pods.\n", groups[0])
		fmt.Fprintln(os.Stderr, "If it remains from a node that was killed, `make node-down` removes it.")
		return 1
	}
	dir, err := newNodeDir()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer dir.unlock()
	exitCode, err = runIsolated(dir.dir)
	if exitCode == 0 || exitCode == interrupted {
		err = errors.Join(err, dir.remove())
	} else {
		err = errors.Join(err, dir.clean())
		fmt.Fprintln(os.Stderr, "The node's logs are in", dir.dir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "clean up after the node:", err)
		return max(exitCode, 1)
	}
	return exitCode
}

// interrupted is the exit code after SIGINT, as in shells.
const interrupted = 130

// runIsolated runs this program in new namespaces, forwards signals to it, and returns its exit code.
func runIsolated(dir string) (exitCode int, err error) {
	runtime.LockOSThread() // The kernel kills the child when the thread that forked it ends.
	defer runtime.UnlockOSThread()
	network, err := os.Open("/proc/self/ns/net")
	if err != nil {
		return 1, err
	}
	defer func() { _ = network.Close() }()
	child := exec.Command("/proc/self/exe", os.Args[1:]...)
	child.ExtraFiles = []*os.File{network} // It becomes machineNetwork.
	child.Env = append(os.Environ(), dirVariable+"="+dir, "TMPDIR="+filepath.Join(dir, "tmp"))
	child.Stdin, child.Stdout, child.Stderr = os.Stdin, os.Stdout, os.Stderr
	child.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: unix.CLONE_NEWNS | unix.CLONE_NEWPID | unix.CLONE_NEWNET,
		Pdeathsig:  syscall.SIGKILL,
		Setpgid:    true,
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	defer signal.Stop(signals)
	if err := child.Start(); err != nil {
		return 1, err
	}
	ended := make(chan struct{})
	defer close(ended)
	go func() {
		for {
			select {
			case received := <-signals:
				_ = child.Process.Signal(received) // It can fail only when the child has ended.
			case <-ended:
				return
			}
		}
	}()
	if err := child.Wait(); err != nil && child.ProcessState == nil {
		return 1, err
	}
	return max(child.ProcessState.ExitCode(), -child.ProcessState.ExitCode()), nil
}

// Address is the IP address of the node. kubelet does not accept a loopback address.
const Address = "10.88.0.1"

// prepareNamespaces sets up mounts and network of this process's namespaces. Directories below dir replace those of the machine to which
// the node's programs write.
func prepareNamespaces(dir string) error {
	// Mounts must propagate to pods, but not to the machine.
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("make mounts private: %w", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SHARED, ""); err != nil {
		return fmt.Errorf("make mounts shared: %w", err)
	}
	if err := unix.Mount("proc", "/proc", "proc", 0, ""); err != nil {
		return fmt.Errorf("mount /proc: %w", err)
	}
	if err := os.Mkdir(filepath.Join(dir, "tmp"), 0o700); err != nil {
		return err
	}
	for name, place := range map[string]string{"run": "/run", "lib": "/var/lib", "log": "/var/log"} {
		source := filepath.Join(dir, name)
		if err := os.Mkdir(source, 0o755); err != nil { //nolint:gosec // the permissions of the replaced directories
			return err
		}
		if err := unix.Mount(source, place, "", unix.MS_BIND, ""); err != nil {
			return fmt.Errorf("replace %s: %w", place, err)
		}
	}
	if err := copyKernelSettings(filepath.Join(dir, "run")); err != nil {
		return err
	}
	for _, args := range [][]string{
		{"link", "set", "lo", "up"}, {"address", "add", Address + "/32", "dev", "lo"}, {"address", "add", cluster.ServiceAddress + "/32", "dev", "lo"},
	} {
		if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
			return fmt.Errorf("ip %s: %w: %s", strings.Join(args, " "), err, out)
		}
	}
	return nil
}

// copyKernelSettings replaces the kernel settings that kubelet changes with files below dir, because namespaces do not isolate them.
func copyKernelSettings(dir string) error {
	for _, name := range []string{
		"vm/overcommit_memory", "vm/panic_on_oom", "kernel/panic", "kernel/panic_on_oops", "kernel/keys/root_maxkeys", "kernel/keys/root_maxbytes",
	} {
		setting, copied := filepath.Join("/proc/sys", name), filepath.Join(dir, filepath.Base(name))
		text, err := os.ReadFile(setting)
		if err != nil {
			return err
		}
		if err := os.WriteFile(copied, text, 0o600); err != nil {
			return err
		}
		if err := unix.Mount(copied, setting, "", unix.MS_BIND, ""); err != nil {
			return fmt.Errorf("replace %s: %w", setting, err)
		}
	}
	return nil
}
