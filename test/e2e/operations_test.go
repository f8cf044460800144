package e2e

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// operation is an entry of the JSON output.
type operation struct {
	Lease, State, Claim, Volume, LastAnswer string
}

// runOperations runs the operations command with the sidecar's arguments and rights.
func runOperations(t *testing.T, o sidecar.Options, socket string) []operation {
	t.Helper()
	code, stdout, stderr := runCommand(t, o, "operations", socket, "-o", "json")
	var report struct{ Operations []operation }
	if err := json.Unmarshal([]byte(stdout), &report); code != 0 || err != nil {
		t.Fatalf("exit code %d, %v: %s%s", code, err, stdout, stderr)
	}
	return report.Operations
}

// The operations command lists operations in flight and can forget one.
func TestListAndForgetOperations(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it waits until the sidecar notices a forgotten operation")
	s, o := newExplainEnvironment(t, explainCase{})
	socket := "--csi-address=" + s.Driver.Socket()
	sidecar.Start(t, o)
	if got := runOperations(t, o, socket); len(got) != 0 {
		t.Fatalf("operations of an idle sidecar: %v", got)
	}
	hold, release := memdriver.Block("CreateVolume")
	defer release()
	hold.Code, hold.Times = codes.DeadlineExceeded, 1
	s.Driver.Add(hold, memdriver.Fail("CreateVolume", codes.DeadlineExceeded, 0))
	claim := s.Claim(t, fixture.Claim("slow").Class(s.defaultClass()))
	ctx, cancel := context.WithTimeout(t.Context(), shortTimeout)
	defer cancel()
	if _, err := s.Driver.WaitStarted(ctx, "CreateVolume", 1); err != nil {
		t.Fatal(err)
	}
	got := runOperations(t, o, socket)
	if len(got) != 1 || got[0].State != "InFlight" || got[0].Claim != s.Namespace+"/slow" || got[0].Volume != "pvc-"+string(claim.UID) {
		t.Fatalf("operations: %v", got)
	}
	code, stdout, stderr := runCommand(t, o, "operations", socket)
	if code != 0 || !strings.Contains(stdout, got[0].Lease) || !strings.Contains(stdout, "LAST RESULT") {
		t.Errorf("exit code %d: %s%s", code, stdout, stderr)
	}
	release()
	s.Event(t, "slow", "ProvisioningFailed")
	code, stdout, stderr = runCommand(t, o, "operations", socket, "forget", got[0].Lease)
	if code != 0 || !strings.Contains(stdout, "pvc-"+string(claim.UID)) {
		t.Fatalf("exit code %d: %s%s", code, stdout, stderr)
	}
	s.Event(t, "slow", "OperationForgotten")
	s.Driver.ClearRules()
	s.Bound(t, "slow")
	// Invalid arguments are errors.
	code, _, stderr = runCommand(t, o, "operations", socket, "forget", "no-such-lease")
	if code != 1 || !strings.Contains(stderr, `no Lease no-such-lease has an operation`) {
		t.Errorf("exit code %d: %s", code, stderr)
	}
	for _, wrong := range []string{"forgt", "forget"} {
		if code, _, _ := runCommand(t, o, "operations", socket, wrong); code != 2 {
			t.Errorf("%q: exit code %d, want 2", wrong, code)
		}
	}
}

var (
	operationsDoc        = docCommand{"crash-safety.md", "csi-provisioner operations -"}
	operationsInPodDoc   = docCommand{"reference/commands.md", "kubectl exec .* operations"}
	operationsForgetDoc  = docCommand{"crash-safety.md", "csi-provisioner operations forget"}
	operationsRemovalDoc = docCommand{"install.md", "csi-provisioner operations -"}
)

// An operation hangs on one node. The commands see it from another node, and from another namespace.
func TestDocumentedOperationsOfAnotherNode(t *testing.T) {
	t.Parallel()
	c := newOnCall(t, memdriver.Config{Topology: map[string]string{zoneKey: "a"}})
	c.workstation = append(c.workstation, "POD_NAMESPACE=default")
	c.createZones("a")
	node := c.Namespace + "-a"
	hold, release := memdriver.Block("CreateVolume")
	defer release()
	c.Driver.Add(hold)
	c.startDaemon(node, "--timeout=5m")
	c.startDaemon(c.Namespace + "-b")
	claim := c.Claim(t, fixture.Claim("slow").Class(c.Class(t, fixture.Class("late").WaitForFirstConsumer())).SelectedNode(node))
	volume := "pvc-" + string(claim.UID)
	c.waitForCreate(volume)

	row := strings.Join([]string{c.Namespace + "/slow", volume, c.Namespace, node, "<none>"}, " ")
	c.prints(operationsDoc, "", row)
	c.prints(operationsRemovalDoc, "", row)
	c.prints(operationsInPodDoc, "", row, "InFlight", "There may be more operations")
	c.explains("slow", "/slow is in progress", "of node "+node, "csi-"+node+"_")

	driver, admin := "--driver="+c.Driver.Name(), sidecar.Options{Kubeconfig: c.Cluster.Kubeconfig()}
	if _, stdout, _ := runCommand(t, admin, "operations", driver, "-n", "default"); !strings.Contains(stdout, "-A lists: "+c.Namespace) {
		t.Errorf("the wrong namespace hides the operation: %s", stdout)
	}
	if code, stdout, _ := runCommand(t, c.Options(), "operations", driver, "-A"); code != 1 || stdout != "" {
		t.Errorf("-A without the right for it: exit code %d, %s", code, stdout)
	}
	listed := runOperations(t, admin, driver)
	if len(listed) != 1 {
		t.Fatalf("operations without a namespace: %v", listed)
	}
	c.workstation = append(c.workstation, "KUBECONFIG="+c.Kubeconfig) // explain-rights.yaml allows no writes
	c.prints(operationsForgetDoc, listed[0].Lease, "ends the operation", volume)
}
