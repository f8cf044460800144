package plugin

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// invocation is one use of a command, and what the user gets.
type invocation struct {
	args []string
	code int
	// prints is a part of the output, in which each run of white space counts as one space.
	prints string
}

// invocations returns a use of each command, by the command's name.
func invocations(t *testing.T) map[string]invocation {
	return map[string]invocation{
		"status": {
			prints: driverName,
		},
		"explain": {
			args:   []string{"pv/pv-data"},
			prints: "kubectl csi-provisioner undelete",
		},
		"check": {
			args:   []string{"deploy/csi-provisioner", "-n", "default", "--driver=" + driverName},
			prints: "set up to work? Yes",
		},
		"operations": {
			prints: "No operation of any driver",
		},
		// A workstation has no driver, so audit can only say where to run it.
		"audit": {
			args:   []string{"--csi-address=" + missingSocket(t), "--wait=100ms"},
			code:   1,
			prints: "run it in the sidecar's pod",
		},
		"deleted": {
			prints: "kubectl csi-provisioner undelete data -n shop",
		},
		"undelete": {
			args:   []string{"data"},
			prints: "the volume is protected now, and reserved",
		},
		"version": {
			prints: "kubectl-csi_provisioner",
		},
		"completion": {
			args:   []string{"powershell"},
			prints: "Register-ArgumentCompleter",
		},
		"help": {
			args:   []string{"status"},
			prints: "csi-provisioner status [flags]",
		},
	}
}

// missingSocket returns a path that is short enough for a socket, unlike those of t.TempDir.
func missingSocket(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "csi")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.Remove(dir) })
	return filepath.Join(dir, "csi.sock")
}

var (
	commandInHelp     = regexp.MustCompile(`(?m)^  ([a-z]+)  `)
	suggestedUndelete = regexp.MustCompile(`(?m)^ +\S.* undelete .*`)
)

func TestBuiltPlugin(t *testing.T) {
	if os.Getenv("TEST_INTEGRATION") != "1" {
		t.Skip("needs a built program: run `make test`")
	}
	plugin, standalone := install(t)
	all := invocations(t)

	for name, tc := range all {
		t.Run(name, func(t *testing.T) {
			code, output := newWorkstation(t).run(plugin, slices.Concat([]string{name}, tc.args)...)
			if code != tc.code {
				t.Errorf("exit code %d, want %d", code, tc.code)
			}
			if !strings.Contains(strings.Join(strings.Fields(output), " "), tc.prints) {
				t.Errorf("the output lacks %q", tc.prints)
			}
		})
	}

	t.Run("no command is left out", func(t *testing.T) {
		_, help := newWorkstation(t).run(plugin)
		var listed []string
		for _, match := range commandInHelp.FindAllStringSubmatch(help, -1) {
			listed = append(listed, match[1])
		}
		slices.Sort(listed)
		if diff := cmp.Diff(listed, slices.Sorted(maps.Keys(all))); diff != "" {
			t.Errorf("commands (-in the help +tested):\n%s", diff)
		}
	})

	t.Run("paths in a suggestion", func(t *testing.T) {
		ws := newWorkstation(t)
		_, output := ws.run(standalone, "deleted", "--kubeconfig="+ws.kubeconfig)
		if code := ws.paste(suggestedUndelete.FindString(output)); code != 0 {
			t.Fatalf("the pasted command exits with %d", code)
		}

		if uid := ws.cluster.volume().Spec.ClaimRef.UID; uid != "" {
			t.Errorf("the volume isn't reserved: its claimRef has the UID %s", uid)
		}
	})
}
