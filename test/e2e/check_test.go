package e2e

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// runCheck runs the check command with the sidecar's arguments and rights.
func runCheck(t *testing.T, o sidecar.Options, args ...string) (code int, report check.Report) {
	t.Helper()
	code, stdout, stderr := runCommand(t, o, "check", append(args, "-o", "json")...)
	if err := json.Unmarshal([]byte(stdout), &report); err != nil {
		t.Fatalf("exit code %d, %v: %s%s", code, err, stdout, stderr)
	}
	return code, report
}

// wantCheck fails the test unless the report has a check of that type with this result and a message that contains message.
func wantCheck(t *testing.T, report check.Report, result check.Result, kind, message string) {
	t.Helper()
	for _, finding := range report.Checks {
		if finding.Type == kind && finding.Result == result && strings.Contains(finding.Message, message) {
			return
		}
	}
	t.Errorf("no check %s %s %q in %+v", result, kind, message, report.Checks)
}

// The check passes with the shipped rights and accepts the arguments of external-provisioner.
func TestCheckPasses(t *testing.T) {
	t.Parallel()
	s, o := newExplainEnvironment(t, explainCase{})
	code, report := runCheck(t, o, "--csi-address="+s.Driver.Socket(), "--leader-election", "--feature-gates=Topology=true", "--extra-create-metadata", "-v=0")
	if code != 0 || !report.Ready || report.Driver != s.Driver.Name() {
		t.Errorf("exit code %d, %+v", code, report)
	}
	wantCheck(t, report, check.OK, "Driver", "CREATE_DELETE_VOLUME")
	wantCheck(t, report, check.OK, "Rights", "ClusterRole of rbac-base.yaml: granted")
	if s.Cluster.Has(cluster.AttributesClasses) {
		wantCheck(t, report, check.OK, "CustomResources", "")
	} else {
		wantCheck(t, report, check.Warning, "CustomResources", "VolumeAttributesClass")
	}
	wantCheck(t, report, check.OK, "LeaderLease", "is not held")
	if code, stdout, stderr := runCommand(t, o, "check", "--csi-address="+s.Driver.Socket(), "-o", "wide"); code != 0 || !strings.HasPrefix(stdout, "RESULT") || stderr != "" {
		t.Errorf("exit code %d, table %s%s", code, stdout, stderr)
	}
}

func TestCheckReportsFailures(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "check waits for a driver that has stopped")
	s, o := newExplainEnvironment(t, explainCase{})
	first := sidecar.Start(t, func() sidecar.Options {
		leading := o
		leading.Args = append(leading.Args, "--leader-election")
		return leading
	}())
	first.Says(t, "Successfully acquired lease", await.Patience)
	socket := "--csi-address=" + s.Driver.Socket()
	code, report := runCheck(t, o, socket, "--enable-capacity")
	if code != 1 || report.Ready {
		t.Errorf("exit code %d, %+v", code, report)
	}
	wantCheck(t, report, check.Failed, "Arguments", "NAMESPACE")
	wantCheck(t, report, check.Failed, "LeaderLease", "add --leader-election")

	readOnly, _ := shippedRights(t, explainRights).without(func(r deploy.Right) bool { return r.Resource == "leases" })
	o.Kubeconfig = createLimitedAccount(t, s.World, readOnly)
	code, report = runCheck(t, o, socket, "--leader-election")
	if code != 1 {
		t.Errorf("exit code %d", code)
	}
	wantCheck(t, report, check.Failed, "Rights", "to create persistentvolumes")
	wantCheck(t, report, check.Failed, "Rights", "to delete persistentvolumes")
	wantCheck(t, report, check.Warning, "Rights", "to patch persistentvolumes")
	wantCheck(t, report, check.Unknown, "LeaderLease", "forbidden")

	s.Driver.Stop()
	code, report = runCheck(t, o, socket)
	if code != 1 {
		t.Errorf("exit code %d", code)
	}
	wantCheck(t, report, check.Failed, "Driver", "--driver and --capabilities")
	_, report = runCheck(t, o, "--driver="+s.Driver.Name(), "--capabilities=CREATE_DELETE_VOLUME")
	wantCheck(t, report, check.OK, "Driver", s.Driver.Name())
}

// Without workers for claims, or for PersistentVolumes, the sidecar starts and does not do its work.
func TestCheckNeedsWorkers(t *testing.T) {
	t.Parallel()
	s, o := newExplainEnvironment(t, explainCase{})
	for threads, want := range map[string]check.Verdict{
		"": check.No, "--create-threads=1": check.No, "--delete-threads=1": check.No,
		"--create-threads=1 --delete-threads=1": check.Yes,
	} {
		s.defaultClass()
		_, report := runCheck(t, o, append(strings.Fields(threads), "--csi-address="+s.Driver.Socket(), "--worker-threads=0")...)
		if report.Works.Verdict != want {
			t.Errorf("with %q: %s, want %s", threads, report.Works, want)
		}
	}
}
