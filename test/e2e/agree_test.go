package e2e

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// diagnosis is what all commands say about one cluster, and the events in it.
type diagnosis struct {
	table      string // of status
	status     diagnosedStatus
	explain    struct{ Items []explainedObject }
	operations struct {
		Operations []struct{ Driver, Claim, State, LastAnswer string }
	}
	// checks are by the namespace and name of their Deployment.
	checks map[string]checkedWorkload
	events []corev1.Event

	deleted deletedList
	// These have the answers of explain, and of a dry run of undelete, for each volume that deleted lists.
	explainedVolumes map[string]explainedObject
	undeleted        map[string]undeleteResult
}

type diagnosedStatus struct {
	Time    time.Time
	Summary string
	Drivers []diagnosedDriver
}

// driver returns the entry with that name, the zero value for none.
func (s diagnosedStatus) driver(name string) diagnosedDriver {
	if i := slices.IndexFunc(s.Drivers, func(driver diagnosedDriver) bool { return driver.Name == name }); i >= 0 {
		return s.Drivers[i]
	}
	return diagnosedDriver{}
}

type diagnosedDriver struct {
	Name    string
	Sidecar struct {
		State, Reason, Cause, Program, Leader, CrashSafe string
		Workloads                                        []struct{ Namespace, Name, State string }
	}
	WaitingClaims, TerminatingClaims, Deletions, Operations struct {
		Count, Stuck int
		Causes       []diagnosedCause
	}
	Warnings []string
	Next     string
}

type diagnosedCause struct {
	Reason, Cause, Oldest string
	Stuck                 bool
	OldestSeconds         int
}

// causeOf returns the cause whose oldest claim or PersistentVolume has that name, the zero value for none.
func (d diagnosedDriver) causeOf(object string) diagnosedCause {
	for _, cause := range slices.Concat(d.WaitingClaims.Causes, d.Deletions.Causes) {
		if cause.Oldest == object {
			return cause
		}
	}
	return diagnosedCause{}
}

type explainedObject struct {
	Object                       struct{ Namespace, Name, UID string }
	Driver                       struct{ Name string }
	Status, StatusCause, Summary string
	Notes                        []string
}

var needsAttention = regexp.MustCompile(`^\S+ \S+ is (blocked|failing):`)

func (o explainedObject) isStuck() bool { return needsAttention.MatchString(o.Summary) }

type checkedWorkload struct {
	check.Report
	code int
}

// says reports whether a check with that result has the text.
func (c checkedWorkload) says(result check.Result, text string) bool {
	return slices.ContainsFunc(c.Checks, func(finding check.Check) bool {
		return finding.Result == result && strings.Contains(finding.Message, text)
	})
}

// diagnose runs all commands as an administrator.
func diagnose(t *testing.T, c *cluster.Cluster) *diagnosis {
	t.Helper()
	admin := sidecar.Options{Kubeconfig: c.Kubeconfig()}
	run := func(into any, command string, args ...string) int {
		code, stdout, stderr := runCommand(t, admin, command, append(args, "-o", "json")...)
		if err := json.Unmarshal([]byte(stdout), into); err != nil {
			t.Fatalf("%s: exit code %d, %v: %s%s", command, code, err, stdout, stderr)
		}
		return code
	}
	d := &diagnosis{checks: map[string]checkedWorkload{}, explainedVolumes: map[string]explainedObject{}, undeleted: map[string]undeleteResult{}}
	_, d.table, _ = runCommand(t, admin, "status")
	run(&d.status, "status")
	run(&d.explain, "explain", "-A", "--wait=2m")
	run(&d.operations, "operations")
	run(&d.deleted, "deleted", "-A")
	for _, v := range d.deleted.Volumes {
		d.explainedVolumes[v.Volume], _ = ask[explainedObject](t, c.Kubeconfig(), "explain", "pv/"+v.Volume, "--wait=2m")
		answer, _ := ask[undeleteAnswer](t, c.Kubeconfig(), "undelete", "pv/"+v.Volume, "--dry-run")
		d.undeleted[v.Volume] = answer.Results[0]
	}
	deployments, err := c.Client().AppsV1().Deployments(metav1.NamespaceAll).List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for _, deployment := range deployments.Items {
		var checked checkedWorkload
		checked.code = run(&checked.Report, "check", "-n", deployment.Namespace, "deploy/"+deployment.Name)
		d.checks[deployment.Namespace+"/"+deployment.Name] = checked
	}
	d.events = must[*corev1.EventList](t)(c.Client().CoreV1().Events(metav1.NamespaceAll).List(t.Context(), metav1.ListOptions{})).Items
	return d
}

func (d *diagnosis) driver(name string) diagnosedDriver { return d.status.driver(name) }

// object returns the item of explain with that name, the zero value for none.
func (d *diagnosis) object(name string) explainedObject {
	if i := slices.IndexFunc(d.explain.Items, func(o explainedObject) bool { return o.Object.Name == name }); i >= 0 {
		return d.explain.Items[i]
	}
	return explainedObject{}
}

// contradictions returns what two commands, or a command and the sidecar's events, disagree about.
func (d *diagnosis) contradictions() (all []string) {
	unless := func(holds bool, format string, args ...any) {
		if !holds {
			all = append(all, fmt.Sprintf(format, args...))
		}
	}
	for _, driver := range d.status.Drivers {
		for _, w := range driver.Sidecar.Workloads {
			checked, down := d.checks[w.Namespace+"/"+w.Name], driver.Sidecar.State == "down" || w.State == "down"
			unless(checked.Driver == driver.Name, "%v: status finds driver %q, check %q", w, driver.Name, checked.Driver)
			unless(down == (checked.Works.Verdict == check.No) && down == (checked.code == 1),
				"%v: status says %s, check %s with exit code %d", w, driver.Sidecar.State, checked.Works, checked.code)
		}
		open := 0
		for _, op := range d.operations.Operations {
			if op.Driver == driver.Name && op.State != "Finished" {
				open++
			}
		}
		unless(open == driver.Operations.Count, "%s: status has %d operations, operations %d", driver.Name, driver.Operations.Count, open)
	}
	d.contradictionsOfDeleted(unless)
	stuck := map[string]int{}
	for _, o := range d.explain.Items {
		if o.isStuck() {
			stuck[o.Driver.Name]++
		}
		driver := d.driver(o.Driver.Name)
		for _, cause := range slices.Concat(driver.WaitingClaims.Causes, driver.Deletions.Causes, driver.TerminatingClaims.Causes) {
			isIt := cause.Oldest == o.Object.Namespace+"/"+o.Object.Name || cause.Oldest == "pv/"+o.Object.Name
			unless(!isIt || cause.Reason == "InProgress" || cause.Cause == o.StatusCause, "status says %q, explain %q", cause.Cause, o.Summary)
		}
		failure, wait := d.sidecarsWords(o)
		unless((failure != "") == (o.Status == "failing") && strings.HasPrefix(o.StatusCause, failure), "the sidecar's failure is %q, explain says %q", failure, o.Summary)
		unless(wait == "" || (!o.isStuck() && strings.Contains(wait, o.StatusCause)), "the sidecar waits: %q, explain says %q", wait, o.Summary)
		for _, op := range d.operations.Operations {
			unless(op.Claim != o.Object.Namespace+"/"+o.Object.Name || op.LastAnswer == failure, "the sidecar's failure is %q, operations says %q", failure, op.LastAnswer)
		}
	}
	for _, driver := range d.status.Drivers {
		stuck[driver.Name] -= driver.WaitingClaims.Stuck + driver.TerminatingClaims.Stuck + driver.Deletions.Stuck
	}
	for driver, surplus := range stuck {
		unless(surplus == 0, "%s: explain finds %d more objects stuck than status", driver, surplus)
	}
	return all
}

// sidecarsWords returns the messages of the sidecar's events about a failure of the object, and about a deletion that waits.
func (d *diagnosis) sidecarsWords(o explainedObject) (failure, wait string) {
	for _, event := range d.events {
		switch {
		case string(event.InvolvedObject.UID) != o.Object.UID, !strings.HasPrefix(event.Source.Component, o.Driver.Name):
		case event.Reason == "ProvisioningFailed", event.Reason == "VolumeFailedDelete":
			failure = event.Message
		case event.Reason == "VolumeDelete":
			wait = event.Message
		}
	}
	return failure, wait
}

// All commands run on one cluster that has all situations at once. No two may contradict each other or the events of
// the sidecar, and each situation has its right answer.
func TestCommandsAgree(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "every command for each of many situations")
	m := newMixedCluster(t)
	verifiers := map[string]func(*testing.T, *diagnosis){}
	for _, s := range situations {
		if s.needs == (cluster.Feature{}) || m.Cluster.Has(s.needs) {
			verifiers[s.name] = s.arrange(m)
		}
	}
	d := m.diagnoseAtRest()
	t.Logf("$ csi-provisioner status\n%s", d.table)
	for _, contradiction := range d.contradictions() {
		t.Error(contradiction)
	}
	for name, verify := range verifiers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			verify(t, d)
		})
	}
}
