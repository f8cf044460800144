package e2e

import (
	"context"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// eventually runs a command until its output is as wanted.
func (c *onCall) eventually(doc docCommand, name string, wanted func(output string) bool) {
	c.t.Helper()
	await.Eventually(c.t, "the output is as wanted", func(context.Context) (bool, error) { return wanted(c.run(doc, name)), nil })
}

func (s *environment) waitForRelease(pv string) {
	s.t.Helper()
	await.Eventually(s.t, pv+" is released", func(ctx context.Context) (bool, error) {
		live, err := s.Client.CoreV1().PersistentVolumes().Get(ctx, pv, metav1.GetOptions{})
		return err == nil && live.Status.Phase == corev1.VolumeReleased, err
	})
}

// warn records a failed attempt for a claim.
func (s *environment) warn(namespace, claim string, uid types.UID, message string) {
	s.t.Helper()
	cluster.Create(s.t, s.Client.CoreV1().Events(namespace).Create, failure(namespace, claim, uid, message))
}

func failure(namespace, claim string, uid types.UID, message string) *corev1.Event {
	return &corev1.Event{
		GenerateName:   claim,
		InvolvedObject: corev1.ObjectReference{Kind: wellknown.KindClaim, Namespace: namespace, Name: claim, UID: uid},
		Type:           corev1.EventTypeWarning, Reason: "ProvisioningFailed", Message: message, LastTimestamp: metav1.Now(),
	}
}

func TestDocumentedExplainNamesTheOrphanThatHoldsASource(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it runs the command many times")
	c := newOnCall(t, memdriver.Config{})
	// With a volume of this driver, the sidecars of other tests leave the finalizer alone.
	pv := fixture.PV("source-" + c.Namespace).Class(c.defaultClass()).Driver(c.Driver.Name()).Obj()
	cluster.Create(t, c.Client.CoreV1().PersistentVolumes().Create, pv)
	c.Claim(t, fixture.Claim("source").Class(c.defaultClass()).Volume(pv.Name).Finalizer(wellknown.FinalizerCloneSource))
	source, _ := c.Bound(t, "source")
	c.leaveRecord("cloning", operations.Operation{
		Claim: operations.Object{Namespace: c.Namespace, Name: "copy", UID: "copy"}, VolumeName: "copy-" + c.Namespace,
		Source: operations.Source{Kind: wellknown.KindClaim, Namespace: c.Namespace, Name: source.Name, UID: source.UID},
	})
	c.DeleteClaim(t, "source")
	want := "orphaned clone " + c.Namespace + "/copy in Lease " + c.Namespace + "/cloning"
	c.prints(explainClaimDoc, "source", "/source is waiting: ", want)
	if got := c.run(explainAllDoc, "", "--driver="+c.Driver.Name(), "-o", "wide"); !strings.Contains(got, want) {
		t.Error("-A lacks the terminating claim")
	}
}

// asOwner runs commands with the rights that the role edit has on the objects that explain reads.
func (s *environment) asOwner() *onCall {
	s.t.Helper()
	var edit rights
	for _, resource := range []string{"persistentvolumeclaims", "pods", "events", "resourcequotas"} {
		for _, verb := range []string{"get", "list", "watch"} {
			edit.own = append(edit.own, deploy.Right{Resource: resource, Verb: verb})
		}
	}
	kubeconfig := createLimitedAccount(s.t, s.World, edit)
	return &onCall{environment: s, workstation: []string{"KUBERNETES_SERVICE_HOST=", "KUBECONFIG=" + kubeconfig}}
}

// kube-controller-manager warns of the missing class with the reason that sidecars use. The event outlives its cause.
func TestClaimThatCameBeforeItsClassIsNotFailing(t *testing.T) {
	t.Parallel()
	s, o := newExplainEnvironment(t, explainCase{})
	owner := s.asOwner()
	admin := &onCall{environment: s, workstation: []string{"KUBERNETES_SERVICE_HOST=", "KUBECONFIG=" + s.Cluster.Kubeconfig()}}
	hold, release := memdriver.Block("CreateVolume")
	defer release()
	s.Driver.Add(hold)
	o.Args = append(o.Args, "--timeout=5m")
	sidecar.Start(t, o)
	claim := s.Claim(t, fixture.Claim("early").Class("late-comer-"+s.Namespace))
	const missing = "not found"
	owner.eventually(explainClaimDoc, "early", func(output string) bool { return strings.Contains(output, missing) })

	s.Class(t, fixture.Class("late-comer"))
	s.waitForCreate(volumeNameOf(claim))
	owner.eventually(explainClaimDoc, "early", func(output string) bool { return !strings.Contains(output, missing) })
	admin.prints(explainClaimDoc, "early", "/early is in progress")
	if listed := runOperations(t, o, "--driver="+s.Driver.Name()); len(listed) != 1 || listed[0].LastAnswer != "" {
		t.Errorf("operations %+v, want one without an answer", listed)
	}
	_, stdout, _ := runCommand(t, sidecar.Options{Kubeconfig: s.Cluster.Kubeconfig()}, "status", "--driver="+s.Driver.Name())
	if !strings.Contains(stdout, "1 waiting") || strings.Contains(stdout, missing) {
		t.Errorf("status does not show that the claim only waits:\n%s", stdout)
	}
}

func TestDocumentedExplainForTheOwnerOfAClaim(t *testing.T) {
	t.Parallel()
	s, o := newExplainEnvironment(t, explainCase{driver: memdriver.Config{Habits: memdriver.Habits{WrongParameters: map[string]string{"a": "b"}}}})
	c := s.asOwner()
	c.pendingClaim(fixture.Claim("new").Class(c.defaultClass()))
	c.prints(explainClaimDoc, "new", "/new is waiting, and the cause is unknown: no failure is recorded", "explain-rights.yaml")

	sidecar.Start(t, o)
	c.Claim(t, fixture.Claim("wrong").Class(c.Class(t, fixture.Class("wrong").Parameter("a", "b"))))
	c.Claim(t, fixture.Claim("late").Class(c.Class(t, fixture.Class("late").WaitForFirstConsumer())))
	c.userPod("pinned", "some-node", claimSource("late"))
	c.Event(t, "wrong", "ProvisioningFailed")
	c.prints(explainClaimDoc, "wrong", "/wrong is failing: ", "wrong parameters")
	c.eventually(explainClaimDoc, "late", func(output string) bool {
		return strings.Contains(output, "/late is blocked: pod pinned bypasses the scheduler")
	})
	c.Bound(t, "new")
	c.prints(explainClaimDoc, "new", "/new is not waiting for anything")
}

func TestDocumentedExplainIsQuiet(t *testing.T) {
	t.Parallel()
	c := newOnCall(t, memdriver.Config{})
	c.startDeployment()
	c.Claim(t, fixture.Claim("locked").Class(c.Class(t, fixture.Class("secret").
		Parameter(wellknown.ParamSecretName, "nosuch").Parameter(wellknown.ParamSecretNamespace, c.Namespace))))
	c.Event(t, "locked", "ProvisioningFailed")
	got := c.run(explainInPodDoc, "locked")
	if !strings.Contains(got, "is blocked: secret "+c.Namespace+"/nosuch does not exist") {
		t.Error("the cause is missing")
	}
	for _, noise := range []string{"secret exists", "When the driver", "Before the call", "exponential backoff", "(1 times"} {
		if strings.Contains(got, noise) {
			t.Errorf("the output has %q", noise)
		}
	}
}
