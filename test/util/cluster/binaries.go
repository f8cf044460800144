package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// BinDirVariable is the environment variable with the directory of the control plane's binaries.
const BinDirVariable = "CLUSTER_BIN"

// programsVariable has the checksums of the programs outside of the repository that tests run. The Makefile sets it.
const programsVariable = "TEST_PROGRAMS"

// dependOnPrograms makes Go's test cache, which records the variables that a test reads, notice another program.
func dependOnPrograms() { _ = os.Getenv(programsVariable) }

const (
	etcdBinary              = "etcd"
	apiServerBinary         = "kube-apiserver"
	controllerManagerBinary = "kube-controller-manager"
	schedulerBinary         = "kube-scheduler"
)

// RepoRoot returns the root directory of the repository that contains the working directory.
func RepoRoot() (string, error) {
	dependOnPrograms()
	start, err := os.Getwd()
	if err != nil {
		return "", fmt.Errorf("find the repository: %w", err)
	}
	for dir := start; ; dir = filepath.Dir(dir) {
		text, err := os.ReadFile(filepath.Join(dir, "go.mod"))
		if err == nil && strings.HasPrefix(string(text), "module github.com/csi-sidecars/external-provisioner\n") {
			return dir, nil
		}
		if dir == filepath.Dir(dir) {
			return "", fmt.Errorf("find the repository: no go.mod of it at or above %s", start)
		}
	}
}

// findBinaries returns the directory with all wanted binaries: dir if it is set, else $CLUSTER_BIN, else bin/cluster in
// the repository.
func findBinaries(dir string, want ...string) (string, error) {
	dependOnPrograms()
	if dir == "" {
		dir = os.Getenv(BinDirVariable)
	}
	if dir == "" {
		root, err := RepoRoot()
		if err != nil {
			return "", fmt.Errorf("%w; set %s to the folder with the control plane's binaries", err, BinDirVariable)
		}
		dir = filepath.Join(root, "bin", "cluster")
	}
	var missing []string
	for _, name := range want {
		if _, err := os.Stat(filepath.Join(dir, name)); errors.Is(err, os.ErrNotExist) {
			missing = append(missing, name)
		} else if err != nil {
			return "", fmt.Errorf("look for %s: %w", name, err)
		}
	}
	if len(missing) > 0 {
		return "", fmt.Errorf("no %s in %s: run `make cluster-binaries`, or set %s", strings.Join(missing, ", "), dir, BinDirVariable)
	}
	return dir, nil
}
