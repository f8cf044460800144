//go:build node

// `make test-node` sets the build tag, because a node needs root and more programs.

package main

import (
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
)

// machineState lists the mounts, network interfaces and cgroups of the machine.
func machineState(t *testing.T) []string {
	t.Helper()
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		t.Fatal(err)
	}
	found := []string{string(mounts)}
	interfaces, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	for _, each := range interfaces {
		found = append(found, each.Name)
	}
	groups, err := filepath.Glob("/sys/fs/cgroup/*/*")
	if err != nil {
		t.Fatal(err)
	}
	return append(found, groups...)
}

func TestNodeDemoRestoresASnapshot(t *testing.T) {
	before := machineState(t)
	output, exitCode := runDemo(t, buildPrograms(t), "", "-node")
	if exitCode != 0 {
		t.Fatalf("exit code %d:\n%s", exitCode, output)
	}
	want := regexp.MustCompile(`(?s)node-1 is Ready.*/data/file:written after the snapshot\n.*/restored/file:written before the snapshot\n.*the driver has no volumes`)
	if !want.MatchString(output) {
		t.Errorf("no %s in:\n%s", want, output)
	}
	if after := machineState(t); !slices.Equal(before, after) {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
}

func TestNodeDemoLeavesNothingWhenInterrupted(t *testing.T) {
	dir := buildPrograms(t)
	for _, line := range []string{"2. Start a node", "6. Write to the volume", "pod reader ran"} {
		t.Run(line, func(t *testing.T) {
			before := machineState(t)
			if output, exitCode := runDemo(t, dir, line, "-node", "-keep"); exitCode != 130 && exitCode != 0 {
				t.Errorf("exit code: want 130, got %d:\n%s", exitCode, output)
			}
			if after := machineState(t); !slices.Equal(before, after) {
				t.Errorf("before:\n%s\nafter:\n%s", before, after)
			}
		})
	}
}
