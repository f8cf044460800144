package locate

import (
	"os"
	"path/filepath"
	"strings"
)

// Processes returns the arguments of all processes of this program in this container, including this one. proc is the
// mount point of procfs. Processes that cannot be read are left out.
func Processes(proc string) [][]string {
	// A pod may share its processes with other containers or the host, but each container has its own mounts.
	same := func(dir, link string) bool {
		ours, err := os.Readlink(filepath.Join(proc, "self", link))
		theirs, _ := os.Readlink(filepath.Join(dir, link))
		return err == nil && ours == theirs
	}
	dirs, _ := filepath.Glob(filepath.Join(proc, "[0-9]*")) // fails only for a wrong pattern
	var all [][]string
	for _, dir := range dirs {
		if !same(dir, "exe") || !same(dir, "ns/mnt") {
			continue
		}
		line, err := os.ReadFile(filepath.Join(dir, "cmdline")) //nolint:gosec // in procfs
		if err == nil && len(line) > 0 {
			all = append(all, strings.Split(strings.TrimSuffix(string(line), "\x00"), "\x00")[1:])
		}
	}
	return all
}
