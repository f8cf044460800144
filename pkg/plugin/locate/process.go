package locate

import (
	"os"
	"path/filepath"
	"strings"
)

// Processes returns the arguments of all processes of this program in this container, including
// the calling process. proc is the mount point of procfs. Processes that cannot be read are left out.
func Processes(proc string) [][]string {
	self := filepath.Join(proc, "self")
	dirs, _ := filepath.Glob(filepath.Join(proc, "[0-9]*")) // Glob fails only for a malformed pattern.

	var argsOfProcesses [][]string
	for _, dir := range dirs {
		// A pod may share its processes with other containers or with the host, but each container
		// has its own mount namespace.
		if !haveSameLink(self, dir, "exe") || !haveSameLink(self, dir, "ns/mnt") {
			continue
		}

		cmdline, err := os.ReadFile(filepath.Join(dir, "cmdline")) //nolint:gosec // The path is in procfs.
		if err != nil || len(cmdline) == 0 {
			continue // The process has ended, or cannot be read.
		}

		// Each argument ends with a NUL byte, and the first one is the name of the program.
		args := strings.Split(strings.TrimSuffix(string(cmdline), "\x00"), "\x00")
		argsOfProcesses = append(argsOfProcesses, args[1:])
	}
	return argsOfProcesses
}

// haveSameLink reports whether a symbolic link has the same target in the procfs directories of two
// processes. It returns false if a link cannot be read.
func haveSameLink(selfDir, otherDir, link string) bool {
	ownTarget, err := os.Readlink(filepath.Join(selfDir, link))
	otherTarget, _ := os.Readlink(filepath.Join(otherDir, link)) // The target is empty after an error.
	return err == nil && ownTarget == otherTarget
}
