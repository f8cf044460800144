//go:build node

package node

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onsi/ginkgo/v2/types"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// skippedTests are labels of tests in Kubernetes' storage suite that are skipped, with the reason.
var skippedTests = []struct{ label, reason string }{
	{`\[Feature:Windows\]`, "there is no Windows node"},
	{`\[Feature:SELinux[A-Za-z]*\]`, "the machine has no SELinux"},
	{`\[Feature:[Vv]olume[Gg]roup[Ss]napshot\]`, "csi-provisioner does not support group snapshots"},
	{`\[Disruptive\]`, "kubelet is not a systemd service; TestPodsUseVolumes restarts it"},
	{`\[Serial\]`, "measures the speed of kube-controller-manager"},
	{`\[Slow\]`, "takes minutes each"},
}

// TestExternalStorageSuite runs Kubernetes' suite "External Storage" and writes the result of each test to
// bin/node/storage-suite.md.
func TestExternalStorageSuite(t *testing.T) {
	s := newEnvironment(t, memdriver.Config{Name: memdriver.DefaultName, MutableKeys: []string{"speed"}}, "--capacity-for-immediate-binding")
	requireImagesOfSuite(t, s.node.binDir)
	class := &storagev1.VolumeAttributesClass{
		Name: s.Driver.Name(), DriverName: s.Driver.Name(), Parameters: map[string]string{"speed": "high"},
	}
	cluster.Create(t, s.Client.StorageV1().VolumeAttributesClasses().Create, class)
	root, err := cluster.RepoRoot()
	if err != nil {
		t.Fatal(err)
	}
	var skip []string
	for _, tests := range skippedTests {
		skip = append(skip, tests.label)
	}
	dir := t.TempDir()
	log := s.node.cluster.LogFile("storage-suite")
	suite, err := cluster.StartProcess(cluster.Command{
		Name: "storage-suite", Path: filepath.Join(s.node.binDir, "ginkgo"), LogFile: log, Dir: dir,
		Args: []string{
			"run", "--procs=8", "--timeout=1h", "--no-color", "--keep-going", "--focus=" + cmp.Or(os.Getenv("STORAGE_FOCUS"), "External.Storage"), "--skip=" + strings.Join(skip, "|"),
			"--output-dir=" + dir, "--json-report=report.json", filepath.Join(s.node.binDir, "storagesuite.test"), "--",
			"--provider=local", "--kubeconfig=" + s.node.cluster.Kubeconfig(), "--kubectl-path=" + filepath.Join(root, "bin", "cluster", "kubectl"),
			"--storage.testdriver=" + filepath.Join(root, "test", "node", "testdata", "driver.yaml"), "--disable-log-dump",
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	code, err := suite.Wait(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	table := filepath.Join(root, "bin", "node", "storage-suite.md")
	counts, err := writeResults(filepath.Join(dir, "report.json"), table)
	if err != nil {
		t.Fatalf("%v; the end of %s:\n%.3000s", err, log, suite.Log())
	}
	t.Logf("%v; all results are in %s", counts, table)
	if code != 0 || counts[types.SpecStatePassed] == 0 {
		t.Errorf("the suite ended with %d; its log is %s", code, log)
	}
	s.waitEmpty(t)
}

// requireImagesOfSuite ends the test if the node has an image under a tag that the suite no longer uses. The node
// pulls nothing, so each of the suite's pods would otherwise wait five minutes for its image.
func requireImagesOfSuite(t *testing.T, binDir string) {
	t.Helper()
	used, err := exec.CommandContext(t.Context(), filepath.Join(binDir, "storagesuite.test"), "--list-images").Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, i := range images {
		if strings.Contains(i.name, "/e2e-test-images/") && !slices.Contains(strings.Fields(string(used)), i.name) {
			t.Fatalf("update %s in image.go, because the suite uses these images:\n%s", i.name, used)
		}
	}
}

// writeResults writes a table with the results of a Ginkgo report, failures first, and returns the number of tests by state.
func writeResults(report, table string) (counts map[types.SpecState]int, err error) {
	text, err := os.ReadFile(report)
	if err != nil {
		return nil, err
	}
	var reports []types.Report
	if err := json.Unmarshal(text, &reports); err != nil {
		return nil, err
	}
	counts = map[types.SpecState]int{}
	var lines []string
	for _, report := range reports {
		for _, spec := range report.SpecReports {
			// The test framework adds tests of pods.
			if !spec.LeafNodeType.Is(types.NodeTypeIt) || !strings.Contains(spec.FullText(), "External Storage") {
				continue
			}
			counts[spec.State]++
			lines = append(lines, fmt.Sprintf("| %s | %.0f | %s | %s |\n", spec.State, spec.RunTime.Seconds(), spec.FullText(), reason(spec)))
		}
	}
	slices.Sort(lines)
	head := fmt.Sprintf("Kubernetes' suite \"External Storage\", %s: %v\n\n| Result | s | Test | Why |\n|---|---|---|---|\n", time.Now().Format(time.DateTime), counts)
	return counts, os.WriteFile(table, []byte(head+strings.Join(lines, "")), 0o644) //nolint:gosec // a report may be world-readable
}

// reason returns why a test was skipped or has failed.
func reason(spec types.SpecReport) string {
	if message := spec.Failure.Message; message != "" {
		first, _, _ := strings.Cut(message, "\n")
		return strings.ReplaceAll(first, "|", "/")
	}
	if spec.State == types.SpecStateSkipped {
		for _, tests := range skippedTests {
			if regexp.MustCompile(tests.label).MatchString(spec.FullText()) {
				return tests.reason
			}
		}
		return "does not match STORAGE_FOCUS"
	}
	return ""
}
