package deleted

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

// The plugin does this before it runs a command, and these tests print answers without one.
func init() { query.RememberCommands() }

func forbidden(resource string) error {
	return apierrors.NewForbidden(corev1.Resource(resource), "", errors.New("no permission"))
}

func onScreen(a query.Answer, wide bool) string {
	page := query.Page{Terminal: 80}
	a.WriteTable(&page, wide)
	return page.String()
}

func parse(commandLine string) (*undeleteCommand, error) {
	o := NewUndeleteCommand(options.New(options.Environment{})).(*undeleteCommand)
	findings := options.Findings{Errs: []error{o.Own.Parse(strings.Fields(commandLine))}}
	o.Args = o.Own.Args()
	o.ValidateArgs(&findings)
	return o, errors.Join(findings.Errs...)
}

var (
	deletingCommand = regexp.MustCompile(`kubectl.* delete `)
	prohibition     = regexp.MustCompile(`Don't [^.:]*(yet|any pod)`)
	// nextStep matches something that the user can do, or the statement that nothing is left.
	nextStep = regexp.MustCompile(`(?i)(\brun\b|redeploy|name (all|only|it)|write pv/|add --|ask an admin|(copy|check) the files|--as-claim|nothing to undo|the data is gone|only the storage system)`)
)

// undelete runs the command in simulated time, and returns all that it prints.
func (s *simulation) undelete(commandLine string) (report undeleteReport, output string) {
	s.t.Helper()
	o, err := parse(commandLine + " -n team")
	s.check(err)
	var stderr strings.Builder
	o.Stderr = &stderr
	s.frozen = !o.flags.restart
	u := s.newUndeleter(o)
	if o.flags.all {
		o.requests = u.requestsForAll(o.flags)
	}
	synctest.Test(s.t, func(t *testing.T) {
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Minute, errors.New("timed out"))
		defer cancel()
		if o.flags.restart {
			report = o.runRestart(ctx, u)
		} else {
			report = u.run(ctx, o.requests, adviser{request: o.flags})
		}
	})
	output = stderr.String() + onScreen(report, false)
	if deletingCommand.MatchString(output) {
		s.t.Errorf("the output has a command that deletes without checking:\n%s", output)
	}
	if report.err() != nil && !nextStep.MatchString(prohibition.ReplaceAllString(oneLine(output), "")) {
		s.t.Errorf("the output is a dead end:\n%s", output)
	}
	return report, output
}

func outcomes(report undeleteReport) string {
	facts := []string{map[bool]string{true: "exit 0", false: "exit 1"}[report.err() == nil]}
	for _, r := range report.Results {
		facts = append(facts, r.Outcome+map[bool]string{true: "+Retain"}[r.Retained])
	}
	return strings.Join(facts, " ")
}

// transcribe runs commands that are separated by semicolons, and returns the outcomes of the last one.
func (s *simulation) transcribe(transcript *strings.Builder, name, commands string) (last string) {
	s.t.Helper()
	fmt.Fprintf(transcript, "\n# %s\n", name)
	for command := range strings.SplitSeq(commands, "; ") {
		report, output := s.undelete(command)
		fmt.Fprintf(transcript, "$ undelete %s\n%s", command, output)
		last = outcomes(report)
	}
	return last
}

// The golden file has what the user sees, with every command that is suggested.
func TestUndelete(t *testing.T) {
	t.Parallel()
	held := all(noDelay, boundTo("data"), deleting("data"), pod("db", "data"))
	heldWAL := all(second, boundTo("wal"), deleting("wal"))
	recreated := all(second, boundTo("data"), pod("db", "data"), pod("unrelated", "other"))
	looked := all(onVolume(wellknown.AnnUndeleted, `{"from":"data","to":"look"}`), releasedFrom("look"))
	restored := func(w *world) { w.claim("data").Labels = map[string]string{"velero.io/restore-name": "r"} }
	larger := func(w *world) {
		w.claim("data").Spec.Resources.Requests[corev1.ResourceStorage] = resource.MustParse("1Ti")
	}
	unlistable, readOnly := deny("list", "pods"), deny("patch", "persistentvolumes")
	rescued := onVolume(wellknown.AnnUndeleted, `{"from":"data"}`)
	doomed := all(boundTo("data-db-2"), pod("db-2", "data-db-2"), ownedBy("data-db-2", "v1", "Pod", "db-2"))
	const switchable = "exit 0 reserved v=Delete,data/ w=Delete,data/new"
	heldLog := all(func(w *world) { w.addVolume("x") }, boundTo("log"), deleting("log"), pod("logger", "log"))
	const withLog = "v=Delete,data/ w=Delete,data/new x=Retain,log/new"
	var transcript strings.Builder
	for _, tc := range []struct {
		name     string
		world    change
		commands string // separated by semicolons
		// want is about the last command. Each volume has its reclaim policy, and the name and UID in its claimRef.
		want string
	}{
		{"gone", all(), "data", "exit 0 reserved v=Delete,data/"},
		{"gone, with the sidecar's proof", provenAtRelease, "data", "exit 0 reserved v=Delete,data/"},
		{"too late to be sure", noDelay, "data", "exit 1 reserved v=Delete,data/"},
		{"nothing is left", boundTo("data"), "data other", "exit 1 refused refused v=Delete,data/new"},
		{"the name of a volume", all(), "v", "exit 1 refused v=Delete,data/gone"},
		{"no advice unless all succeed", all(), "data other", "exit 1 reserved refused v=Delete,data/"},
		{"one is back already", all(second, boundTo("wal"), onVolume(wellknown.AnnUndeleted, `{"from":"wal"}`)), "--all", "exit 0 reserved skipped v=Delete,data/ w=Delete,wal/new"},
		{"two volumes of one PVC", second, "pv/v pv/w", "exit 1 refused refused v=Delete,data/gone w=Delete,data/gone"},
		{"one of two", second, "data; pv/v", "exit 0 reserved v=Delete,data/ w=Delete,data/gone"},

		{"under a running pod", held, "data", "exit 1 retained+Retain v=Retain,data/new"},
		{"with external-provisioner", all(held, original), "data --reserve-now", "exit 0 reserved+Retain v=Retain,data/"},
		{"the UID is not written back", held, "data; data --reserve-now; data", "exit 0 reserved v=Retain,data/"},
		{"under a stopping pod", all(held, stopping), "data", "exit 0 reserved+Retain v=Retain,data/"},
		{"an unscheduled pod holds nothing", all(held, unscheduled), "data", "exit 0 reserved+Retain v=Retain,data/"},
		{"one of two pods is stopping", all(held, stopping, pod("web", "data")), "data", "exit 1 retained+Retain v=Retain,data/new"},
		{"a dry run", held, "data --dry-run=client", "exit 1 retained+Retain v=Delete,data/new"},
		{"a dry run of both writes", held, "data --reserve-now --dry-run", "exit 0 reserved+Retain v=Delete,data/new"},
		{"unknown pods", all(held, unlistable), "data", "exit 1 failed+Retain v=Retain,data/new"},
		{"no permission to patch", all(held, readOnly), "data", "exit 1 failed v=Delete,data/new"},
		{"no second writer", held, "data --as-claim copy --reserve-now", "exit 1 refused+Retain v=Retain,data/new"},
		{"released while it was read", all(held, phase(corev1.VolumeReleased, 0)), "data", "exit 1 refused v=Delete,data/new"},
		{"deleted before it was bound", all(held, withClaim(fixture.Claim("data").Terminating())), "data --reserve-now", "exit 1 refused+Retain v=Retain,data/new"},
		{"restored by Velero long ago", all(held, stopping, restored), "data", "exit 0 reserved+Retain v=Retain,data/"},
		{"it may be the replacement", all(recreated, deleting("data")), "data", "exit 1 refused+Retain v=Delete,data/gone w=Retain,data/new"},
		{"it is the replacement", all(recreated, deleting("data")), "pv/v", "exit 0 reserved+Retain v=Delete,data/ w=Retain,data/new"},
		{"a terminating namespace", all(boundTo("data"), pod("db", "data"), namespaceDeleted), "--all; --all --trust-namespace", "exit 1 retained v=Retain,data/new"},
		{"terminating comes first", all(heldWAL, pod("db", "wal")), "--all", "exit 1 retained+Retain reserved v=Delete,data/ w=Retain,wal/new"},
		{"the pod holds a second PVC", all(held, heldWAL, pod("both", "data", "wal"), pod("archiver", "wal")), "data; data wal", "exit 1 retained retained+Retain v=Retain,data/new w=Retain,wal/new"},
		{"the stopping pod holds a second PVC", all(held, heldWAL, pod("both", "data", "wal"), stopping), "data", "exit 0 reserved+Retain v=Retain,data/ w=Delete,wal/new"},
		{"the second PVC needs attention", all(held, heldWAL, pvDeleted, pod("both", "data", "wal")), "data; data wal", "exit 1 retained retained+Retain v=Retain,data/new w=Retain,wal/new"},
		{"the PV is terminating too", all(held, pvDeleted), "data --reserve-now", "exit 0 reserved+Retain v=Retain,data/"},
		{"the PV is terminating, and the pods are unknown", all(held, pvDeleted, unlistable), "data", "exit 1 failed+Retain v=Retain,data/new"},

		{"recreated", recreated, "data", switchable},
		{"recreated without a delay", all(noDelay, retained, recreated), "data", "exit 0 reserved v=Retain,data/ w=Delete,data/new"},
		{"recreated with an uncertain delay", all(unseenSidecar, onVolume(wellknown.AnnDeleteDelay, "24h"), recreated), "data", switchable},
		{"recreated as a temporary PVC", all(recreated, onVolume(wellknown.AnnTemporary, "new")), "data", switchable},
		{"recreated, with --all", recreated, "--all", switchable},
		{"one is recreated, and one is terminating", all(recreated, heldLog), "data log", "exit 1 reserved retained+Retain " + withLog},
		{"the same with --all", all(recreated, heldLog), "--all", "exit 1 retained+Retain reserved " + withLog},
		{"one is refused, and one is terminating", all(second, heldLog), "--all", "exit 1 retained+Retain refused v=Delete,data/gone w=Delete,data/gone x=Retain,log/new"},
		{"recreated larger", all(recreated, larger), "data", switchable},
		{"recreated by Velero", all(recreated, restored), "data", switchable},
		{"recreated, and the pods are unknown", all(recreated, unlistable), "data", switchable},
		{"recreated, and the new PV is terminating", all(recreated, pvDeleted), "data", switchable},
		{"recreated and pending", withClaim(fixture.Claim("data")), "data", "exit 0 reserved v=Delete,data/"},
		{"Velero is restoring it", all(withClaim(fixture.Claim("data")), restored), "data", "exit 1 refused v=Delete,data/gone"},
		{"Velero names the volume", all(withClaim(fixture.Claim("data").Volume("v")), restored), "data; pv/v --as-claim data-old", "exit 0 bound v=Delete,data-old/"},

		{"the binder is down", binderDown, "data", "exit 1 reserved v=Delete,data/"},
		{"the binder is down, and the pod is stopping", all(held, stopping, binderDown), "data", "exit 1 reserved+Retain v=Retain,data/"},
		{"the binder is down, and a restart follows", all(recreated, binderDown), "data", switchable},
		{"a replacement pod waits", all(held, stopping, pod("next", "data"), unscheduled), "data", "exit 0 reserved+Retain v=Retain,data/"},
		{"gone, and the template has grown", all(releasedFrom("data-db-0"), statefulSet(0), grownTemplate), "data-db-0", "exit 0 reserved v=Delete,data-db-0/"},
		{"another pod's PVC is terminating", all(held, heldWAL, pod("other", "wal")), "data", "exit 1 retained+Retain v=Retain,data/new w=Delete,wal/new"},
		{"another PVC is recreated", all(recreated, heldLog), "log", "exit 1 retained+Retain v=Delete,data/gone w=Delete,data/new x=Retain,log/new"},
		{"another PVC is already rescued", all(recreated, rescued, heldLog), "log", "exit 1 retained+Retain v=Delete,data/gone w=Delete,data/new x=Retain,log/new"},
		{"doomed by scaling down", doomed, "data-db-2", "exit 1 retained+Retain v=Retain,data-db-2/new"},
		{"a doomed PVC is never reserved", all(doomed, stopping), "--all --reserve-now", "exit 1 retained+Retain v=Retain,data-db-2/new"},
		{"doomed, and then deleted", all(doomed, stopping, deleting("data-db-2")), "data-db-2", "exit 0 reserved+Retain v=Retain,data-db-2/"},

		{"not CSI, and terminating", all(held, notCSI), "data", "exit 1 retained+Retain v=Retain,data/new"},
		{"not CSI, and its PV is terminating", all(held, notCSI, pvDeleted), "data", "exit 1 retained+Retain v=Retain,data/new"},
		{"not CSI, and retained", all(notCSI, retained), "--all", "exit 0 reserved v=Retain,data/"},
		{"not CSI, so the delay doesn't apply", notCSI, "data", "exit 1 reserved v=Delete,data/"},
		{"not CSI, and recreated", all(notCSI, retained, recreated, notCSI), "data", "exit 0 reserved v=Retain,data/ w=Delete,data/new"},
		{"not CSI, and recreated, with --all", all(notCSI, retained, recreated, notCSI, heldLog), "--all", "exit 1 retained+Retain v=Retain,data/gone w=Delete,data/new x=Retain,log/new"},
		{"left behind by a migration", all(notCSI, retained, second), "data", "exit 0 reserved v=Retain,data/gone w=Delete,data/"},
		{"left behind, beside a healthy PVC", all(notCSI, retained, recreated), "data", "exit 1 refused v=Retain,data/gone w=Delete,data/new"},

		{"renamed", looked, "data", "exit 0 reserved v=Delete,data/"},
		{"renamed, and the empty one is left too", all(looked, second), "data", "exit 1 refused v=Delete,look/gone w=Delete,data/gone"},
		{"renamed, and reserved for its new name", all(looked, second), "pv/v; data; pv/v --as-claim=data", "exit 0 bound v=Delete,data/ w=Delete,data/gone"},
		{"renamed, and the old name is taken", all(looked, recreated), "pv/v --as-claim=data", switchable},
		{"renamed and still in use", all(looked, boundTo("look"), second), "data", "exit 0 reserved v=Delete,look/new w=Delete,data/"},
		{"renamed and terminating", all(looked, boundTo("look"), deleting("look")), "data", "exit 1 refused+Retain v=Retain,look/new"},
		{"both names of one volume", looked, "data look", "exit 1 refused refused v=Delete,look/gone"},
		{"a name from an earlier accident", all(looked, boundTo("look"), second), "data --as-claim look", "exit 1 refused v=Delete,look/new w=Delete,data/gone"},
	} {
		s := simulate(t, tc.world)
		facts := []string{s.transcribe(&transcript, tc.name, tc.commands)}
		for _, pv := range stored[*corev1.PersistentVolume](s) {
			facts = append(facts, fmt.Sprintf("%s=%s,%s/%s", pv.Name, pv.Spec.PersistentVolumeReclaimPolicy, pv.Spec.ClaimRef.Name, pv.Spec.ClaimRef.UID))
		}
		got := strings.Join(append(facts, s.deletions...), " ")
		if got != tc.want {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
	golden.Compare(t, "testdata/undelete.golden", transcript.String())
}
