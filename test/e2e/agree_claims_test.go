package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// These tests stand beside TestCommandsAgree. Their situations change while the commands look, or need other rights.

// admin runs a command as an administrator on a workstation.
func (s *environment) admin(command string, args ...string) (code int, output string) {
	s.t.Helper()
	code, stdout, stderr := runCommand(s.t, sidecar.Options{Kubeconfig: s.Cluster.Kubeconfig()}, command, args...)
	return code, stdout + stderr
}

// ask decodes the answer of a command to the user of a kubeconfig.
func ask[T any](t *testing.T, kubeconfig, command string, args ...string) (answer T, code int) {
	t.Helper()
	code, stdout, stderr := runCommand(t, sidecar.Options{Kubeconfig: kubeconfig}, command, append(args, "-o", "json")...)
	if err := json.Unmarshal([]byte(stdout), &answer); err != nil {
		t.Fatalf("%s: exit code %d, %v: %s%s", command, code, err, stdout, stderr)
	}
	return answer, code
}

// agreeOn waits until status gives an object of the namespace that reason and is stuck or not, and checks that explain
// says the same. object is NAMESPACE/NAME or pv/NAME.
func (s *environment) agreeOn(object, reason string, stuck bool) (diagnosedDriver, diagnosedCause) {
	s.t.Helper()
	var driver diagnosedDriver
	var cause diagnosedCause
	await.Eventually(s.t, fmt.Sprintf("status says %s for %s, stuck: %t", reason, object, stuck), func(context.Context) (bool, error) {
		status, _ := ask[diagnosedStatus](s.t, s.Cluster.Kubeconfig(), "status", "-n", s.Namespace)
		driver = status.driver(s.Driver.Name())
		cause = driver.causeOf(object)
		s.t.Logf("status says %+v", cause)
		return cause.Reason == reason && cause.Stuck == stuck, nil
	})
	explained, _ := ask[explainedObject](s.t, s.Cluster.Kubeconfig(), "explain", object, "--wait=2m")
	expect(s.t, explained.StatusCause == cause.Cause && explained.isStuck() == stuck, "explain to agree with status", explained, cause)
	return driver, cause
}

func TestCommandsLinkAClaimToTheDeletionOfItsDirectory(t *testing.T) {
	t.Parallel()
	s := withFiles(t, inAttributes)
	s.startLeader(controllerPod)
	class := s.Class(t, subDirClass(directoryOfClaim))
	old := s.createAndFill("data", class).pv.Name
	hold, release := memdriver.Block("DeleteVolume")
	t.Cleanup(release)
	hold.Code, hold.Message = codes.Aborted, "the server is still busy"
	var repaired atomic.Bool
	hold.When = func(memdriver.Call) bool { return !repaired.Load() }
	s.Driver.Add(hold)
	s.Driver.Add(memdriver.Hang("CreateVolume", 1))
	s.DeleteClaim(t, "data")
	await.Eventually(t, "the driver deletes", func(context.Context) (bool, error) { return len(s.Driver.Calls("DeleteVolume")) > 0, nil })
	s.Claim(t, fixture.Claim("data").Class(class))

	_, cause := s.agreeOn(s.Namespace+"/data", "WaitForDeletion", false)
	expect(t, strings.Contains(cause.Cause, old), "the name of the volume", cause)

	release()
	driver, cause := s.agreeOn(s.Namespace+"/data", "WaitForDeletion", true)
	expect(t, strings.Contains(cause.Cause, old) && strings.Contains(cause.Cause, hold.Message), "the volume and its failure", cause)
	expect(t, strings.Contains(driver.Next, "explain pv/"+old), "the volume as the next thing to explain", driver.Next)
	s.wantAnswer(s.Cluster.Kubeconfig(), "explain data", 0, "docs/data-loss.md#a-deletion-never-ends")

	// The event outlives the wait.
	repaired.Store(true)
	await.Eventually(t, "the claim is in progress", func(context.Context) (bool, error) {
		status, code := ask[diagnosedStatus](t, s.Cluster.Kubeconfig(), "status", "-n", s.Namespace)
		return code == 0 && status.driver(s.Driver.Name()).causeOf(s.Namespace+"/data").Reason == "InProgress", nil
	})
}

func TestCommandsNameTheWaitForTheNodeOfASource(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "the ten seconds after which a node reports the wait")
	// This driver has no leader, so on the shared control plane the commands could take another
	// test's Deployment for its sidecar.
	plane := cluster.StartForTest(t, cluster.Options{})
	s := &environment{t: t, World: sidecar.NewWorld(t, plane, memdriver.Config{Topology: map[string]string{zoneKey: "a"}})}
	s.createZones("a", "b")
	class := s.Class(t, fixture.Class("c"))
	onA := s.startNode("a", s.Driver)
	s.Claim(t, fixture.Claim("source").Class(class).SelectedNode(s.Namespace+"-a"))
	s.Bound(t, "source")
	stopCleanly(t, onA)
	onB := s.startNode("b", memdriver.Serve(t, memdriver.Config{Name: s.Driver.Name(), Topology: map[string]string{zoneKey: "b"}}))
	s.Claim(t, fixture.Claim("clone").Class(class).FromClaim("source"))
	says := s.Event(t, "clone", "WaitForSourceNode")
	stopCleanly(t, onB) // or it takes the claim after a minute

	_, cause := s.agreeOn(s.Namespace+"/clone", "WaitForSourceNode", false)
	expect(t, cause.Cause == says, "the words of the sidecar", cause, says)
}

func TestCommandsNameTheWaitForOtherCopies(t *testing.T) {
	t.Parallel()
	const limit = "--max-creates-per-source=1"
	s := withDriver(t, memdriver.Config{})
	pod := (&installed{&onCall{environment: s}}).addWorkload("controller", ourImage, func(spec *corev1.PodSpec) {
		spec.Containers[0].Args = append(spec.Containers[0].Args, limit)
	})
	s.startLeader(pod.Name, limit)
	class := s.Class(t, fixture.Class("c"))
	s.Claim(t, fixture.Claim("source").Class(class))
	s.Bound(t, "source")
	hold, release := memdriver.Block("CreateVolume")
	t.Cleanup(release)
	s.Driver.Add(hold)
	s.waitForCreate(volumeNameOf(s.Claim(t, fixture.Claim("first").Class(class).FromClaim("source"))))
	s.Claim(t, fixture.Claim("second").Class(class).FromClaim("source"))

	driver, _ := s.agreeOn(s.Namespace+"/second", "WaitForOtherCopies", false)
	expect(t, driver.causeOf(s.Namespace+"/first").Reason == "InProgress", "the first clone in progress", driver)
}

func TestStatusWithRightsInOneNamespace(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "many commands")
	s, neighbor := withDriver(t, memdriver.Config{}), withDriver(t, memdriver.Config{})
	neighbor.Claim(t, fixture.Claim("other").Class("no-such-class"))
	s.startLeader(controllerPod)
	class := s.Class(t, fixture.Class("c"))
	s.Claim(t, fixture.Claim("bound").Class(class))
	s.Bound(t, "bound")
	var own rights
	for _, resource := range []string{"persistentvolumeclaims", "pods", "events"} {
		own.own = append(own.own, deploy.Right{Resource: resource, Verb: "list"})
	}
	tenant := sidecar.Options{Kubeconfig: createLimitedAccount(t, s.World, own)}
	status := func(wantCode int, args []string, parts ...string) {
		t.Helper()
		code, stdout, stderr := runCommand(t, tenant, "status", args...)
		output := strings.Join(strings.Fields(stdout), " ")
		isMissing := func(part string) bool { return !strings.Contains(output, part) }
		expect(t, code == wantCode && !slices.ContainsFunc(parts, isMissing) && isMissing("0 PersistentVolumes"),
			fmt.Sprintf("exit code %d, %q and no count of volumes", wantCode, parts), code, stdout, stderr)
	}
	here := []string{"-n", s.Namespace}
	status(0, here, "Nothing is stuck in namespace "+s.Namespace+", as far as can be seen")
	status(1, []string{"-n", neighbor.Namespace}, "unknown: the claims of namespace "+neighbor.Namespace+" cannot be read")
	status(1, nil, "unknown", "-n asks for one namespace")
	status(2, []string{"-n", "No_Name"})
	code, output := s.admin("status", here...)
	expect(t, code == 0 && strings.Contains(output, ", 1 PersistentVolume\n") && !strings.Contains(output, neighbor.Namespace),
		"only this namespace for an administrator", code, output)

	s.Driver.Add(memdriver.Rule{Method: "CreateVolume", Code: codes.InvalidArgument, Message: "no such tier"})
	s.Claim(t, fixture.Claim("refused").Class(class))
	s.Event(t, "refused", "ProvisioningFailed")
	status(1, here, "Stuck in namespace "+s.Namespace+": 1 claim.", "number of PersistentVolumes unknown",
		"Waiting PVCs 1, stuck: 1", "no such tier", "Deletions unknown")
}

func TestCommandsShowEscapeCodesAsText(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "every command in every format")
	const raw, shown = "\x1b[2J\u009b1m", `\x1b[2J\u009b1m`
	s := withDriver(t, memdriver.Config{})
	in := &installed{&onCall{environment: s}}
	crashed := in.addWorkload("crashed", ourImage, func(*corev1.PodSpec) {})
	s.reportContainers(crashed, func(status *corev1.ContainerStatus) {
		if status.Ready = status.Name != "csi-provisioner"; !status.Ready {
			status.State.Terminated = &corev1.ContainerStateTerminated{ExitCode: 1, Message: raw}
		}
	})
	s.startLeader(controllerPod)
	class := s.Class(t, fixture.Class("c"))
	s.Driver.Add(memdriver.Rule{Method: "CreateVolume", Code: codes.Unavailable, Message: raw})
	s.Claim(t, fixture.Claim("by-driver").Class(class))
	s.Claim(t, fixture.Claim("by-tenant").Class(class).FromSnapshot("snap"+raw))
	s.Event(t, "by-driver", "ProvisioningFailed")
	s.Event(t, "by-tenant", "ProvisioningFailed")

	only := "--driver=" + s.Driver.Name()
	for _, line := range [][]string{
		{"status", "-n", s.Namespace}, {"explain", s.Namespace + "/by-driver"}, {"explain", s.Namespace + "/by-tenant"},
		{"explain", "-A", only}, {"operations", only}, {"check", "-n", s.Namespace, "deploy/crashed", only},
		{"explain", s.Namespace + "/missing" + raw}, // an error
	} {
		for _, form := range []string{"wide", "json"} {
			_, output := s.admin(line[0], append(line[1:], "--wait=2m", "-o", form)...)
			expect(t, !strings.ContainsAny(output, "\x1b\u009b") && (form == "json" || strings.Contains(output, shown)),
				fmt.Sprintf("the codes as text in %q, -o %s", line, form), fmt.Sprintf("%q", output))
		}
	}
}

// Neither a Lease nor the pod spec tells the driver of such a workload.
func TestCommandsAgreeOnWorkloadsWithoutElection(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "many commands")
	s := &environment{t: t, World: sidecar.NewWorld(t, cluster.StartForTest(t, cluster.Options{NoControllerManager: true}), memdriver.Config{})}
	in := &installed{&onCall{environment: s}}
	s.register(s.Driver.Name())
	s.Class(t, fixture.Class("c"))
	noElection := func(spec *corev1.PodSpec) {
		spec.Containers[0].Args = slices.DeleteFunc(spec.Containers[0].Args, func(arg string) bool { return strings.HasPrefix(arg, "--leader-election") })
	}
	in.addWorkload("alive", ourImage, noElection)
	s.reportContainers(in.addWorkload("crashed", ourImage, noElection), func(status *corev1.ContainerStatus) {
		if status.Ready = status.Name != "csi-provisioner"; !status.Ready {
			status.State = crashes.State
		}
	})
	verify := func(driver string) {
		t.Helper()
		d := diagnose(t, s.Cluster)
		expect(t, len(d.contradictions()) == 0, "no contradiction", d.contradictions())
		checked := d.checks[s.Namespace+"/crashed"]
		expect(t, checked.Driver == driver && checked.says(check.Failed, "the sidecar is down"), "check to see the crash, with driver "+driver, checked)
		for _, args := range [][]string{nil, {"--driver=" + s.Driver.Name()}} {
			code, output := s.admin("status", args...)
			expect(t, code == 1 && strings.HasPrefix(output, "Stuck: 1 sidecar.") && strings.Contains(output, "CrashLoopBackOff") &&
				strings.Contains(nextCommand.FindString(output), "kubectl describe"), fmt.Sprintf("status %s to see the crash", args), code, output)
		}
	}
	verify(s.Driver.Name())

	const second = "second.csi.example.com"
	s.register(second)
	cluster.Create(t, s.Client.StorageV1().StorageClasses().Create, fixture.Class("second").Provisioner(second).Obj())
	verify("")
}
