package e2e

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

const (
	stagedDriver = "staged.example.com"
	secondDriver = "the-second.example.com"
	stagedLease  = "staged-example-com"
	// These are the forms of a holderIdentity. That of this program follows the name of a pod.
	ourSuffix           = "_0123456789abcdef"
	namelessOriginal    = "1796005571155-9201-" + stagedLease
	stagedOriginalImage = "mirror.example.com/sig-storage/csi-provisioner:v6"
)

// stage is a control plane without controllers, on which sidecars are only objects. The accounts in
// the namespaces storage and moved have the shipped permissions, and those in guest have none. The
// namespace shop has a PVC of the class plain, and one of the class kept, which has a delay of 72h.
type stage struct {
	tb     testing.TB
	c      *cluster.Cluster
	tenant tenant
	// kubeconfig and flags are those with which the commands run.
	kubeconfig string
	flags      []string
}

func newStage(tb testing.TB) *stage {
	tb.Helper()
	cluster.Long(tb, "it needs a control plane of its own")
	c := cluster.StartForTest(tb, cluster.Options{NoControllerManager: true})
	core := c.Client().CoreV1()
	for _, namespace := range []string{"storage", "moved", "leases", "shop"} {
		cluster.Create(tb, core.Namespaces().Create, &corev1.Namespace{Name: namespace})
	}
	sidecar.Account(tb, c, "storage")
	sidecar.Account(tb, c, "moved")

	classes := c.Client().StorageV1().StorageClasses()
	cluster.Create(tb, classes.Create, fixture.Class("plain").Provisioner(stagedDriver).Obj())
	cluster.Create(tb, classes.Create, fixture.Class("kept").Provisioner(stagedDriver).Annotation(wellknown.AnnDeleteDelay, "72h").Obj())

	cluster.Create(tb, core.ServiceAccounts(metav1.NamespaceSystem).Create, &corev1.ServiceAccount{Name: sidecar.AccountName})
	s := &stage{tb: tb, c: c, tenant: newTenant(tb, c, "guest"), kubeconfig: c.Kubeconfig()}
	for _, name := range []string{"plain", "kept"} {
		builder := fixture.Claim(name).Namespace("shop").Class(name).For(stagedDriver).Bound("pv-" + name)
		claim := cluster.Create(tb, core.PersistentVolumeClaims("shop").Create, builder.Obj())
		claim.Status = builder.Obj().Status
		_, err := core.PersistentVolumeClaims("shop").UpdateStatus(tb.Context(), claim, metav1.UpdateOptions{})
		s.check(err)
		s.createVolume("pv-"+name, name, claim, corev1.VolumeBound)
	}
	s.createVolume("pv-gone", "kept", fixture.Claim("gone").Namespace("shop").UID("gone").Obj(), corev1.VolumeReleased)
	return s
}

func (s *stage) check(err error) {
	s.tb.Helper()
	if err != nil {
		s.tb.Fatal(err)
	}
}

func (s *stage) createVolume(name, class string, claim *corev1.PersistentVolumeClaim, phase corev1.PersistentVolumePhase) {
	s.tb.Helper()
	pvs := s.c.Client().CoreV1().PersistentVolumes()
	pv := cluster.Create(s.tb, pvs.Create, fixture.PV(name).Class(class).ProvisionedBy(stagedDriver).BoundTo(claim).Obj())
	pv.Status.Phase = phase
	_, err := pvs.UpdateStatus(s.tb.Context(), pv, metav1.UpdateOptions{})
	s.check(err)
}

// authorIn returns the client of the user who writes in the namespace.
func (s *stage) authorIn(namespace string) kubernetes.Interface {
	if namespace == s.tenant.namespace {
		return s.tenant
	}
	return s.c.Client()
}

// run creates a pod, and reports it as ready.
func (s *stage) run(namespace string, pod *corev1.Pod) {
	s.tb.Helper()
	pod = cluster.Create(s.tb, s.authorIn(namespace).CoreV1().Pods(namespace).Create, pod)
	running := corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(time.Now().Add(-time.Hour))}}
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: pod.Spec.Containers[0].Name, Ready: true, State: running}}
	_, err := s.c.Client().CoreV1().Pods(namespace).UpdateStatus(s.tb.Context(), pod, metav1.UpdateOptions{})
	s.check(err)
}

func (s *stage) createLease(namespace string, lease *coordinationv1.Lease) {
	s.tb.Helper()
	cluster.Create(s.tb, s.authorIn(namespace).CoordinationV1().Leases(namespace).Create, lease)
}

func (s *stage) hold(namespace, holder string) {
	s.createLease(namespace, heldLease(stagedLease, holder))
}

// lead runs this program as the leader in a namespace.
func (s *stage) lead(namespace string, args ...string) {
	s.run(namespace, podLikeSidecar("in-"+namespace, "", append(args, "--leader-election")...))
	s.hold(namespace, "in-"+namespace+ourSuffix)
}

func originalPod(driver string, args ...string) *corev1.Pod {
	pod := podLikeSidecar("original", driver, args...)
	pod.Spec.Containers[0].Image = stagedOriginalImage
	return pod
}

// probedPod returns a pod without leader election whose readiness shows that it runs this program.
func probedPod(args ...string) *corev1.Pod {
	pod := podLikeSidecar("probed", stagedDriver, append(args, "--http-endpoint=:8080")...)
	probe := corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Path: "/readyz", Port: intstr.FromInt32(8080)}}
	pod.Spec.Containers[0].ReadinessProbe = &corev1.Probe{ProbeHandler: probe}
	return pod
}

// addSecondDriver adds a class for a driver whose name sorts after the staged one.
func (s *stage) addSecondDriver() {
	classes := s.c.Client().StorageV1().StorageClasses()
	cluster.Create(s.tb, classes.Create, fixture.Class("second").Provisioner(secondDriver).Obj())
	s.tb.Cleanup(func() {
		s.check(classes.Delete(context.WithoutCancel(s.tb.Context()), "second", metav1.DeleteOptions{}))
	})
}

// answerReviews makes the commands use an API server that answers SubjectAccessReviews with an error.
func (s *stage) answerReviews(code int, reason metav1.StatusReason) {
	s.kubeconfig = apiproxy.Start(s.tb, s.kubeconfig, apiproxy.Hooks{Request: func(w http.ResponseWriter, r *http.Request) bool {
		isReview := strings.HasSuffix(r.URL.Path, "/subjectaccessreviews")
		if isReview {
			apiproxy.Fail(w, code, reason)
		}
		return isReview
	}})
}

// forbidReviews makes the commands those of a caller who may not ask for reviews.
func (s *stage) forbidReviews() {
	s.answerReviews(http.StatusForbidden, metav1.StatusReasonForbidden)
}

// scaleToZero creates the Deployment of a pod in the namespace storage, without replicas.
func (s *stage) scaleToZero(pod *corev1.Pod) {
	cluster.Create(s.tb, s.c.Client().AppsV1().Deployments("storage").Create, deploymentOf(pod, 0))
}

// leaveExpired creates a leader Lease that its holder has not renewed for two hours.
func (s *stage) leaveExpired(namespace, holder string) {
	expired := heldLease(stagedLease, holder)
	expired.Spec.RenewTime.Time = time.Now().Add(-2 * time.Hour)
	s.createLease(namespace, expired)
}

// clear removes all sidecars and Leases.
func (s *stage) clear() {
	ctx := context.WithoutCancel(s.tb.Context())
	admin := s.c.Client()
	for _, namespace := range []string{"storage", "moved", "leases", "guest", metav1.NamespaceSystem} {
		s.check(admin.CoreV1().Pods(namespace).DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}))
		s.check(admin.AppsV1().Deployments(namespace).DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}))
		s.check(admin.CoordinationV1().Leases(namespace).DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}))
	}
}

// verdicts are what the commands say about the driver.
type verdicts struct {
	// Status is the exit code of status and the sidecar's state, followed by "warns" for an impostor.
	Status string
	// Plain and Kept say what deleting a PVC of that class does: "deleted" or its delay, followed by
	// "?" unless csi-provisioner is confirmed to serve the driver.
	Plain, Kept string
	// Undelete is the exit code of rescuing a released volume of the class kept.
	Undelete int
}

type driverSection struct {
	Name    string
	Sidecar struct{ State string }
}

type fate struct {
	Name, Outcome, Delay string
	Served               bool
}

func (f fate) String() string {
	summary := cmp.Or(f.Delay, strings.ToLower(f.Outcome))
	if !f.Served {
		summary += "?"
	}
	return summary
}

// ask runs a command, and returns its exit code and its output.
func (s *stage) ask(t *testing.T, command string) (code int, stdout []byte) {
	t.Helper()
	words := strings.Fields(command)
	code, out, stderr := runCommand(t, sidecar.Options{Kubeconfig: s.kubeconfig, Args: s.flags}, words[0], words[1:]...)
	t.Logf("$ %s\n%s%sexit code %d", command, out, stderr, code)
	return code, []byte(out)
}

// verdicts asks the commands, and checks that status and explain agree.
func (s *stage) verdicts(t *testing.T) verdicts {
	t.Helper()
	var status struct {
		Drivers  []driverSection
		Classes  []fate
		Warnings []string
	}
	code, output := s.ask(t, "status -o json")
	s.check(json.Unmarshal(output, &status))

	staged := slices.IndexFunc(status.Drivers, func(section driverSection) bool { return section.Name == stagedDriver })
	got := verdicts{
		Status: fmt.Sprint(code, " ", status.Drivers[staged].Sidecar.State),
		Kept:   status.Classes[0].String(),
		Plain:  status.Classes[1].String(),
	}
	for _, warning := range status.Warnings {
		if strings.Contains(warning, "look like a sidecar") {
			got.Status += " warns"
		}
	}
	for _, class := range status.Classes[:2] {
		var explained struct{ OnDeletion fate }
		_, output := s.ask(t, "explain -o json -n shop "+class.Name)
		s.check(json.Unmarshal(output, &explained))
		expect(t, explained.OnDeletion.String() == class.String(), "explain to agree with "+class.String(), explained)
	}
	got.Undelete, _ = s.ask(t, "undelete -n shop gone --dry-run")
	return got
}

type stagedCase struct {
	arrange func(*stage)
	want    verdicts
}

// honestInstallations must get the same answers whatever is done against impostors.
func honestInstallations() map[string]stagedCase {
	flagsDelay := verdicts{"0 active", "1h", "72h", 0}
	return map[string]stagedCase{
		"the delay of a flag":  {func(s *stage) { s.lead("storage", "--delete-delay=1h") }, flagsDelay},
		"the delay of a class": {func(s *stage) { s.lead("storage") }, verdicts{"0 active", "deleted", "72h", 0}},
		"Leases in another namespace": {func(s *stage) {
			s.run("storage", podLikeSidecar("a", "", "--delete-delay=1h", "--leader-election", "--leader-election-namespace=leases"))
			s.hold("leases", "a"+ourSuffix)
		}, flagsDelay},
		"a script that hides the namespace of the Leases": {func(s *stage) {
			pod := podLikeSidecar("a", stagedDriver)
			pod.Spec.Containers[0].Command = []string{"sh", "start.sh"}
			s.run("storage", pod)
			s.hold("leases", "a"+ourSuffix)
		}, verdicts{"0 active", "unknown", "72h", 0}},
		"no leader election": {func(s *stage) { s.run("storage", probedPod("--delete-delay=1h")) }, flagsDelay},
		"node deployment":    {func(s *stage) { s.run("storage", probedPod("--delete-delay=1h", "--node-deployment")) }, flagsDelay},
		"a sidecar outside the cluster": {
			func(s *stage) { s.hold("leases", "elsewhere"+ourSuffix) }, verdicts{"0 active", "unknown", "72h", 0},
		},
		"a managed original": {func(s *stage) { s.hold("leases", namelessOriginal) }, verdicts{"0 active", "unknown?", "72h?", 1}},
		"a migration whose original still leads": {func(s *stage) {
			s.run("storage", originalPod("", "--leader-election"))
			s.run("storage", podLikeSidecar("ours", stagedDriver, "--leader-election", "--delete-delay=1h"))
			s.hold("storage", "original")
		}, verdicts{"0 active", "deleted?", "72h?", 1}},
		"a driver that has moved": {func(s *stage) {
			s.scaleToZero(podLikeSidecar("old", stagedDriver, "--leader-election"))
			s.leaveExpired("storage", "old-5d8f7c6b9d-x2x7q"+ourSuffix)
			s.lead("moved", "--delete-delay=1h")
		}, flagsDelay},
		"reviews that fail": {func(s *stage) {
			s.lead("storage", "--delete-delay=1h")
			s.run("moved", podLikeSidecar("standby", stagedDriver, "--leader-election", "--leader-election-namespace=storage"))
			s.answerReviews(http.StatusInternalServerError, metav1.StatusReasonInternalError)
		}, flagsDelay},
		"a sidecar with its own kubeconfig, and the flag": {func(s *stage) {
			s.lead("guest", "--kubeconfig=/own", "--delete-delay=1h")
			s.flags = []string{"--delete-delay=1h"}
		}, flagsDelay},
	}
}

func impostors() map[string]stagedCase {
	ignored := verdicts{"0 active warns", "deleted", "72h", 0}
	return map[string]stagedCase{
		"a test copy": {func(s *stage) {
			s.lead("storage")
			s.run("guest", podLikeSidecar("copy", stagedDriver, "--leader-election"))
			s.run("guest", podLikeSidecar("of-another-driver", ""))
		}, ignored},
		"a bare Lease beside our unreviewed leader": {func(s *stage) {
			s.lead("storage")
			s.hold("guest", "nobody"+ourSuffix)
			s.forbidReviews()
		}, verdicts{"1 down", "unknown", "72h", 0}},
		"a test copy of the original that leads": {func(s *stage) {
			s.lead("storage")
			s.run("guest", originalPod(stagedDriver, "--leader-election"))
			s.hold("guest", namelessOriginal)
		}, ignored},
		"a hosted control plane": {func(s *stage) {
			s.lead("storage")
			s.run("guest", originalPod(stagedDriver, "--leader-election", "--kubeconfig=/guest"))
		}, ignored},
		"a pod with a delay, and a Lease": {func(s *stage) {
			s.lead("storage")
			s.lead("guest", "--delete-delay=720h")
		}, ignored},
		"a pod that names the namespace of the real Leases": {func(s *stage) {
			s.lead("storage")
			s.run("guest", podLikeSidecar("in-storage", "", "--delete-delay=720h", "--leader-election", "--leader-election-namespace=storage"))
		}, ignored},
		"a pod and a Lease beside a managed original": {func(s *stage) {
			s.hold("leases", namelessOriginal)
			s.lead("guest", "--delete-delay=720h")
		}, verdicts{"0 active warns", "unknown?", "72h?", 1}},
		"a pod and a Lease beside an original without election": {func(s *stage) {
			s.run("storage", originalPod(""))
			s.lead("guest", "--delete-delay=720h")
		}, verdicts{"0 active warns", "deleted?", "72h?", 1}},
		"a pod named like a leader outside the cluster": {func(s *stage) {
			s.hold("leases", "elsewhere"+ourSuffix)
			s.run("guest", podLikeSidecar("elsewhere", stagedDriver, "--leader-election", "--delete-delay=720h"))
		}, verdicts{"0 active warns", "unknown", "72h", 0}},
		"a pod and a Lease, and no other sidecar": {
			func(s *stage) { s.lead("guest", "--delete-delay=720h") }, verdicts{"1 down", "unknown?", "72h?", 1},
		},
		"a probed pod, and no other sidecar": {
			func(s *stage) { s.run("guest", probedPod("--delete-delay=720h")) }, verdicts{"1 down", "unknown?", "72h?", 1},
		},
		"a migration whose new account lacks its role": {func(s *stage) {
			s.scaleToZero(originalPod(stagedDriver))
			s.run("guest", podLikeSidecar("ours", stagedDriver, "--leader-election"))
		}, verdicts{"1 down", "unknown?", "72h?", 1}},
		"a migration in which a denied sidecar has taken the lead": {func(s *stage) {
			s.run("storage", podLikeSidecar("ours", stagedDriver, "--leader-election", "--leader-election-namespace=leases"))
			s.run("guest", originalPod(stagedDriver, "--leader-election", "--leader-election-namespace=leases"))
			s.hold("leases", "original")
		}, verdicts{"1 down", "unknown?", "72h?", 1}},
		"a sidecar with its own kubeconfig": {
			func(s *stage) { s.lead("guest", "--kubeconfig=/own", "--delete-delay=1h") }, verdicts{"0 active", "unknown", "72h", 0},
		},
		"a bare Lease beside our leader": {func(s *stage) {
			s.lead("storage", "--delete-delay=1h")
			s.hold("guest", "in-storage"+ourSuffix)
		}, verdicts{"1 down", "unknown", "72h", 0}},
		"a bare Lease beside an original without election": {func(s *stage) {
			s.run("storage", originalPod(stagedDriver))
			s.hold("guest", "original"+ourSuffix)
		}, verdicts{"0 active", "deleted?", "72h?", 1}},
		"a bare Lease beside an unnamed original": {func(s *stage) {
			s.addSecondDriver()
			s.run("moved", podLikeSidecar("second", secondDriver))
			s.run("storage", originalPod(""))
			s.hold("guest", "nobody"+ourSuffix)
		}, verdicts{"0 active", "unknown?", "72h?", 1}},
		"a test copy that stays listed for another driver": {func(s *stage) {
			s.addSecondDriver()
			s.lead("storage")
			s.run("guest", originalPod("", "--leader-election"))
			s.hold("guest", namelessOriginal)
		}, verdicts{"1 active", "deleted", "72h", 0}},
		"a test copy in kube-system": {func(s *stage) {
			s.lead("storage")
			s.run(metav1.NamespaceSystem, originalPod("", "--leader-election"))
			s.hold(metav1.NamespaceSystem, "original")
		}, ignored},
		"a pod that claims the Lease of a managed original": {func(s *stage) {
			s.hold(metav1.NamespaceSystem, namelessOriginal)
			s.run("guest", originalPod(stagedDriver, "--leader-election", "--leader-election-namespace=kube-system"))
		}, verdicts{"0 active warns", "unknown?", "72h?", 1}},
		"a pod that stays listed for another driver, and claims that Lease": {func(s *stage) {
			s.addSecondDriver()
			s.hold(metav1.NamespaceSystem, namelessOriginal)
			s.run("guest", originalPod("", "--leader-election", "--leader-election-namespace=kube-system"))
		}, verdicts{"1 active", "unknown?", "72h?", 1}},
		"a copy of another chart beside the Lease of a sidecar outside the cluster": {func(s *stage) {
			s.addSecondDriver()
			s.run("moved", podLikeSidecar("second", secondDriver))
			s.run("guest", podLikeSidecar("copy", secondDriver))
			s.hold("guest", "elsewhere"+ourSuffix)
		}, verdicts{"0 active warns", "unknown", "72h", 0}},
		"a Lease from the future beside a managed original": {func(s *stage) {
			s.hold("leases", namelessOriginal)
			lease := heldLease(stagedLease, "nobody"+ourSuffix)
			lease.Spec.RenewTime.Time = time.Now().AddDate(1, 0, 0)
			s.createLease("guest", lease)
		}, verdicts{"1 down", "unknown?", "72h?", 1}},
	}
}

// withoutReviews returns the honest installations as a caller sees them who may not ask for reviews.
func withoutReviews() map[string]stagedCase {
	honest := honestInstallations()
	cases := map[string]stagedCase{}
	for _, name := range []string{
		"the delay of a flag", "Leases in another namespace", "a script that hides the namespace of the Leases",
		"no leader election", "a sidecar outside the cluster",
	} {
		cases[name] = stagedCase{func(s *stage) {
			honest[name].arrange(s)
			s.forbidReviews()
		}, honest[name].want}
	}
	return cases
}

// disputes are the cases in which nothing tells whether a tenant's objects or the original serve the driver.
func disputes() map[string]func(*stage) {
	unreviewed := func(arrange func(*stage)) func(*stage) {
		return func(s *stage) {
			arrange(s)
			s.forbidReviews()
		}
	}
	return map[string]func(*stage){
		"an unreviewed original, and a bare Lease": unreviewed(func(s *stage) {
			s.run("storage", originalPod(stagedDriver))
			s.hold("guest", "nobody"+ourSuffix)
		}),
		"an unreviewed original, and a pod with a Lease": unreviewed(func(s *stage) {
			s.run("storage", originalPod(""))
			s.lead("guest", "--delete-delay=720h")
		}),
		"an unreviewed original, and a probed pod": unreviewed(func(s *stage) {
			s.run("storage", originalPod(""))
			s.run("guest", probedPod("--delete-delay=720h"))
		}),
		"an unreviewed pod named like a leader outside the cluster": unreviewed(func(s *stage) {
			s.hold("leases", "elsewhere"+ourSuffix)
			s.run("guest", podLikeSidecar("elsewhere", stagedDriver, "--leader-election", "--delete-delay=720h"))
		}),
		"a scaled-down original, and an unreviewed pod with a Lease": unreviewed(func(s *stage) {
			s.scaleToZero(originalPod(stagedDriver, "--leader-election"))
			s.lead("guest", "--delete-delay=720h")
		}),
		"a scaled-down original, and a bare Lease": func(s *stage) {
			s.scaleToZero(originalPod(stagedDriver, "--leader-election"))
			s.hold("guest", "nobody"+ourSuffix)
		},
		"a scaled-down original that names no driver, and a bare Lease": func(s *stage) {
			s.scaleToZero(originalPod("", "--leader-election"))
			s.leaveExpired("storage", namelessOriginal)
			s.hold("guest", "nobody"+ourSuffix)
		},
		"a scaled-down original, and a pod with its own kubeconfig": func(s *stage) {
			s.scaleToZero(originalPod(stagedDriver, "--leader-election"))
			s.lead("guest", "--kubeconfig=/own")
		},
	}
}

//nolint:tparallel // The cases run one after the other, because the commands look at the whole cluster.
func TestWhoIsTheSidecar(t *testing.T) {
	t.Parallel()
	shared := newStage(t)
	onStage := func(t *testing.T) *stage {
		s := new(*shared)
		s.tb = t
		t.Cleanup(s.clear)
		// Where external-provisioner runs, status ignores the delay of pv-gone. Nothing deletes that volume, so it
		// would count as stuck five minutes after its release.
		setReleaseTime(t, s.c.Client(), "pv-gone", time.Now())
		return s
	}

	for name, arrange := range disputes() {
		t.Run("dispute/"+name, func(t *testing.T) {
			s := onStage(t)
			arrange(s)
			got := s.verdicts(t)
			isHedged := got.Plain == "unknown?" && got.Kept == "72h?" && got.Undelete == 1
			expect(t, isHedged, "no promise", got)
			for command, want := range map[string]string{
				"deleted -n shop -o json":    `"deletion": "unknown"`,
				"status -o json":             "it is unknown whether delete delays are enforced",
				"explain pv/pv-gone -o json": "might not be enforced",
			} {
				_, output := s.ask(t, command)
				wantOutput(t, string(output), want)
			}
		})
	}

	groups := map[string]map[string]stagedCase{"honest": honestInstallations(), "unreviewed": withoutReviews(), "impostor": impostors()}
	for group, cases := range groups {
		for name, tc := range cases {
			t.Run(group+"/"+name, func(t *testing.T) {
				s := onStage(t)
				tc.arrange(s)
				if diff := gocmp.Diff(tc.want, s.verdicts(t)); diff != "" {
					t.Errorf("verdicts (-want +got):\n%s", diff)
				}
			})
		}
	}

	t.Run("check ignores the Lease of an impostor", func(t *testing.T) {
		s := onStage(t)
		s.lead("storage")
		s.lead("guest")
		_, output := s.ask(t, "check -n storage pod/in-storage -o wide")
		wantOutput(t, string(output), "in-storage"+ourSuffix+" holds Lease")
	})

	t.Run("honest/print-rights finds the driver of a denied workload by its Lease", func(t *testing.T) {
		s := onStage(t)
		s.addSecondDriver()
		s.lead("storage")
		s.lead("guest")
		_, output := s.ask(t, "check -n guest pod/in-guest --print-rights")
		wantOutput(t, string(output), "kind: ClusterRoleBinding")
	})

	t.Run("reviews grow only with the accounts", func(t *testing.T) {
		s := onStage(t)
		var reviews atomic.Int32
		s.kubeconfig = interceptAPI(t, s.kubeconfig, func(_ http.ResponseWriter, r *http.Request) bool {
			if strings.HasSuffix(r.URL.Path, "/subjectaccessreviews") {
				reviews.Add(1)
			}
			return false
		})
		s.lead("storage")
		for i := range 20 {
			s.run("guest", podLikeSidecar(fmt.Sprint("copy-", i), stagedDriver))
		}

		// status asks about five more permissions of the sidecar that it believes.
		for command, want := range map[string]int32{"status": 2 + 5, "deleted -A": 2, "explain -n shop kept": 1 + 5} {
			reviews.Store(0)
			s.ask(t, command)
			expect(t, reviews.Load() == want, fmt.Sprint(want, " reviews by ", command), reviews.Load())
		}
	})
}

// BenchmarkStatusBesideImpostors runs status of this build and of the last release in turns, beside 200
// workloads that look like sidecars and have an account each, with a round trip of 30 ms.
func BenchmarkStatusBesideImpostors(b *testing.B) {
	s := newStage(b)
	s.lead("storage")
	for i := range 200 {
		pod := podLikeSidecar(fmt.Sprint("copy-", i), stagedDriver)
		pod.Spec.ServiceAccountName = pod.Name
		cluster.Create(b, s.tenant.AppsV1().Deployments("guest").Create, deploymentOf(pod, 1))
	}
	relay, err := s.c.NewRelay()
	s.check(err)
	s.check(relay.Open())
	defer relay.Close()
	relay.SetDelay(30 * time.Millisecond)

	binaries := []string{sidecar.Binary(b), earlierRelease(b, lastRelease)}
	seconds := map[string]float64{}
	turns := slices.Clone(binaries)
	for b.Loop() {
		for _, binary := range turns {
			start := time.Now()
			output, err := exec.CommandContext(b.Context(), binary, "status", "--kubeconfig="+s.kubeconfig, "--master="+relay.URL()).CombinedOutput()
			if !strings.Contains(string(output), "guest/copy-0") {
				b.Fatalf("%v: %s", err, output)
			}
			seconds[binary] += time.Since(start).Seconds()
		}
		slices.Reverse(turns)
	}
	b.ReportMetric(seconds[binaries[0]]/float64(b.N), "status-s/op")
	b.ReportMetric(seconds[binaries[0]]/seconds[binaries[1]], "this/last")
}
