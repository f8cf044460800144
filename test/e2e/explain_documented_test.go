package e2e

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	"google.golang.org/grpc/codes"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// docCommand is the first command on a page of docs/ that begins with a match of the pattern.
type docCommand struct{ page, pattern string }

var (
	explainClaimDoc  = docCommand{"troubleshooting.md", "csi-provisioner explain -n"}
	explainVolumeDoc = docCommand{"troubleshooting.md", "csi-provisioner explain pv/VOLUME"}
	explainAllDoc    = docCommand{"troubleshooting.md", "csi-provisioner explain -A"}
	explainTrialDoc  = docCommand{"reference/explain.md", "csi-provisioner explain --driver"}
	explainInPodDoc  = docCommand{"reference/explain.md", "kubectl exec .* explain"}
)

// onCall runs the commands of the docs, on a workstation with explain-rights.yaml or in the container of a sidecar with
// the shipped roles. There is no kubelet: a container is a copy of the program and an environment.
type onCall struct {
	*environment
	workstation []string // environment variables
	pod         *sidecarPod
}

type sidecarPod struct {
	*cluster.Process
	container, binary string
	env               []string
	command           cluster.Command
}

func newOnCall(t *testing.T, driver memdriver.Config) *onCall {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("containers have the procfs of Linux: run `make test-e2e` there")
	}
	s, _ := newExplainEnvironment(t, explainCase{driver: driver})
	kubeconfig := createLimitedAccount(t, s.World, shippedRights(t, explainRights))
	return &onCall{environment: s, workstation: []string{"KUBERNETES_SERVICE_HOST=", "KUBECONFIG=" + kubeconfig}}
}

// in returns a copy for a subtest.
func (c *onCall) in(t *testing.T) *onCall {
	return &onCall{environment: &environment{World: c.World, t: t}, workstation: c.workstation, pod: c.pod}
}

// startPod creates a pod of the shipped workload on a node, and runs its sidecar with further arguments.
func (c *onCall) startPod(template corev1.PodTemplateSpec, node string, args ...string) {
	t := c.t
	t.Helper()
	pod := &corev1.Pod{Name: "csi-" + node, Spec: template.Spec}
	pod.Spec.NodeName, pod.Spec.TerminationGracePeriodSeconds = node, new(int64(0))
	container := &pod.Spec.Containers[0]
	port := must[int](t)(cluster.FreePort())
	container.Ports[0].ContainerPort = int32(port)
	container.Args = slices.Concat(container.Args, args,
		[]string{"--http-endpoint=127.0.0.1:" + strconv.Itoa(port), "--kubeconfig=" + c.Kubeconfig})
	// The sidecar runs on this machine's loopback address, which only such probes could reach.
	pod.Spec.HostNetwork = true
	for _, probe := range []*corev1.Probe{container.StartupProbe, container.LivenessProbe, container.ReadinessProbe} {
		if probe != nil {
			probe.HTTPGet.Host = "127.0.0.1"
		}
	}
	c.Pod(t, pod)

	p := &sidecarPod{container: container.Name, binary: filepath.Join(t.TempDir(), "csi-provisioner"), env: []string{
		"KUBERNETES_SERVICE_HOST=127.0.0.1", "KUBECONFIG=", "POD_NAME=" + pod.Name, "POD_NAMESPACE=" + c.Namespace,
		"NODE_NAME=" + node, "GOGC=",
	}}
	if os.Link(sidecar.Binary(t), p.binary) != nil {
		// A file that this process writes may still be open in a child of another test, and then cannot be run.
		must[[]byte](t)(exec.CommandContext(t.Context(), "cp", sidecar.Binary(t), p.binary).Output())
	}
	command := cluster.Command{Name: pod.Name, Path: p.binary, Env: p.env, LogFile: p.binary + ".log"}
	for _, arg := range container.Args {
		command.Args = append(command.Args, strings.ReplaceAll(arg, "$(ADDRESS)", c.Driver.Socket()))
	}
	p.command, c.pod = command, p
	c.restartPod()
}

// restartPod starts the container of the sidecar, which does not run.
func (c *onCall) restartPod() {
	t := c.t
	t.Helper()
	c.pod.command.LogFile += ".next"
	p := must[*cluster.Process](t)(cluster.StartProcess(c.pod.command))
	c.pod.Process = p
	t.Cleanup(func() {
		if p.Stop(0); t.Failed() {
			t.Log(p.Log())
		}
	})
	await.Eventually(t, "the sidecar has started", func(context.Context) (bool, error) {
		return strings.Contains(p.Log(), "Connected to the CSI driver"), nil
	})
}

func (c *onCall) startDeployment(args ...string) {
	c.t.Helper()
	shipped := deploy.Decode[appsv1.Deployment](c.t, deploy.Objects(c.t, "deployment.yaml")[0])
	patient := []string{"--leader-election-lease-duration=5m", "--leader-election-renew-deadline=4m"} // for a busy machine
	c.startPod(shipped.Spec.Template, c.Namespace, append(patient, args...)...)
}

func (c *onCall) startDaemon(node string, args ...string) {
	c.t.Helper()
	c.startPod(deploy.Decode[appsv1.DaemonSet](c.t, deploy.Objects(c.t, "daemonset.yaml")[0]).Spec.Template, node, args...)
}

// run returns the output of a command about the named object, with all white space as single blanks.
func (c *onCall) run(doc docCommand, name string, more ...string) string {
	t := c.t
	t.Helper()
	line := manual.Command(t, doc.page, doc.pattern, manual.Values{
		"CLAIM_NAMESPACE": c.Namespace, "NAMESPACE": c.Namespace, "DRIVER": c.Driver.Name(),
		"CLAIM": name, "LEASE": name, "VOLUME": name,
	})
	binary, env := sidecar.Binary(t), c.workstation
	if kubectl, inside, found := strings.Cut(line, " -- "); found {
		if !strings.HasSuffix(kubectl, "-c "+c.pod.container) {
			t.Fatalf("%q does not name container %s", line, c.pod.container)
		}
		line, binary, env = inside, c.pod.binary, c.pod.env
	}
	var stderr bytes.Buffer
	command := exec.CommandContext(t.Context(), binary, append(strings.Fields(line)[1:], more...)...)
	command.Env, command.Stderr = append(command.Environ(), env...), &stderr
	stdout, err := command.Output()
	t.Logf("$ %s\n%s%s", line, stdout, &stderr)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(strings.Fields(string(stdout)), " ")
}

// prints fails the test unless the output of the command has all parts.
func (c *onCall) prints(doc docCommand, name string, parts ...string) {
	c.t.Helper()
	output := c.run(doc, name)
	for _, part := range parts {
		if !strings.Contains(output, part) {
			c.t.Errorf("the output lacks %q", part)
		}
	}
}

// explains fails the test unless both documented commands print all parts about the claim.
func (c *onCall) explains(claim string, parts ...string) {
	c.t.Helper()
	c.prints(explainClaimDoc, claim, parts...)
	c.prints(explainInPodDoc, claim, parts...)
}

// register creates a CSIDriver object.
func (s *environment) register(driver string) {
	s.t.Helper()
	drivers := s.Client.StorageV1().CSIDrivers()
	cluster.Create(s.t, drivers.Create, &storagev1.CSIDriver{Name: driver})
	s.cleanUp(func(ctx context.Context) error { return drivers.Delete(ctx, driver, metav1.DeleteOptions{}) })
}

// pendingClaim creates a claim and waits until kube-controller-manager has set its provisioner.
func (c *onCall) pendingClaim(b *fixture.ClaimBuilder) *corev1.PersistentVolumeClaim {
	c.t.Helper()
	claim := c.Claim(c.t, b)
	c.waitForAnnotation(claim.Name, wellknown.AnnStorageProvisioner, true)
	return claim
}

// userPod creates a pod with the volume. Without a node it cannot be scheduled.
func (c *onCall) userPod(name, node string, volume corev1.VolumeSource) {
	c.t.Helper()
	c.Pod(c.t, &corev1.Pod{Name: name, Spec: corev1.PodSpec{
		NodeName: node, NodeSelector: map[string]string{"no": "node"}, TerminationGracePeriodSeconds: new(int64(0)),
		Containers: []corev1.Container{{Name: "a", Image: "none"}},
		Volumes:    []corev1.Volume{{Name: "data", VolumeSource: volume}},
	}})
}

func TestDocumentedExplainFindsTheCause(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it runs the command many times")
	wrong := map[string]string{"type": "wrong"}
	all := newOnCall(t, memdriver.Config{Habits: memdriver.Habits{WrongParameters: wrong}})
	all.startDeployment("--volume-name-prefix=found")
	class, late := all.defaultClass(), all.Class(t, fixture.Class("late").WaitForFirstConsumer())
	all.Claim(t, fixture.Claim("bound").Class(class))
	all.Bound(t, "bound")
	for name, test := range map[string]func(t *testing.T, c *onCall){
		"a bound claim": func(_ *testing.T, c *onCall) {
			c.explains("bound", "/bound is not waiting for anything: it is bound to PersistentVolume found-")
		},
		"a refused request, with the arguments of the sidecar": func(t *testing.T, c *onCall) {
			claim := c.Claim(t, fixture.Claim("wrong").Class(c.Class(t, fixture.Class("wrong").Parameters(wrong))))
			c.Event(t, "wrong", "ProvisioningFailed")
			await.Eventually(t, "the request is not the recorded one", func(context.Context) (bool, error) {
				return !strings.Contains(c.run(operationsInPodDoc, ""), string(claim.UID)), nil
			})
			for _, doc := range []docCommand{explainClaimDoc, explainInPodDoc} {
				want := regexp.MustCompile(`/wrong is failing: .*wrong parameters.*"name": "found-` + string(claim.UID))
				if !want.MatchString(c.run(doc, "wrong", "-o", "wide")) {
					t.Errorf("the output does not match %s", want)
				}
			}
		},
		"a pod with nodeName": func(t *testing.T, c *onCall) {
			c.Claim(t, fixture.Claim("pinned").Class(late))
			c.userPod("pinned", "some-node", claimSource("pinned"))
			c.prints(explainClaimDoc, "pinned", "/pinned is blocked: pod pinned bypasses the scheduler with spec.nodeName")
			c.prints(explainInPodDoc, "pinned", "waits for the first pod: insufficient permissions to list pods")
		},
		"a generic ephemeral volume": func(t *testing.T, c *onCall) {
			template := &corev1.PersistentVolumeClaimTemplate{Spec: fixture.Claim("").Class(late).Obj().Spec}
			c.userPod("job", "", corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{VolumeClaimTemplate: template}})
			await.Eventually(t, "the claim exists and the scheduler has tried", func(ctx context.Context) (bool, error) {
				if _, err := c.Client.CoreV1().PersistentVolumeClaims(c.Namespace).Get(ctx, "job-data", metav1.GetOptions{}); err != nil {
					return false, sidecar.IgnoreNotFound(err)
				}
				pod, err := c.Client.CoreV1().Pods(c.Namespace).Get(ctx, "job", metav1.GetOptions{})
				return err == nil && len(pod.Status.Conditions) > 0, err
			})
			c.prints(explainClaimDoc, "job-data", "/job-data is waiting: pod job cannot be scheduled: ")
		},
		"volumeName of a missing volume": func(t *testing.T, c *onCall) {
			c.Claim(t, fixture.Claim("copied").Class(class).Volume("nosuch"))
			c.explains("copied", "/copied is blocked: PersistentVolume nosuch, which spec.volumeName names, does not exist")
		},
		"a terminating claim": func(t *testing.T, c *onCall) {
			c.Claim(t, fixture.Claim("held").Class(class))
			c.userPod("holder", "some-node", claimSource("held"))
			c.Bound(t, "held")
			c.DeleteClaim(t, "held")
			c.prints(explainClaimDoc, "held", "/held is blocked: it is still used by pod holder on node some-node")
			c.prints(explainInPodDoc, "held", "its pods are unknown")
		},
		"a failed snapshot": func(t *testing.T, c *onCall) {
			snapshots := c.snapshotClient().SnapshotV1().VolumeSnapshots(c.Namespace)
			snapshot := cluster.Create(t, snapshots.Create, fixture.Snapshot("snap").Namespace(c.Namespace).Of("bound").Obj())
			snapshot.Status = &snapv1.VolumeSnapshotStatus{
				Error: &snapv1.VolumeSnapshotError{Message: new("too many snapshots")},
			}
			must[*snapv1.VolumeSnapshot](t)(snapshots.UpdateStatus(t.Context(), snapshot, metav1.UpdateOptions{}))
			c.pendingClaim(fixture.Claim("restored").Class(class).FromSnapshot("snap"))
			c.explains("restored", "/restored is blocked: ", "snapshot snap not bound", "/snap): too many snapshots")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, all.in(t))
		})
	}
}

// One installation goes from no sidecar to a failing driver, a stopped driver and a stopped sidecar.
func TestDocumentedExplainFindsTheSidecar(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "many commands and restarts")
	c := newOnCall(t, memdriver.Config{})
	c.register(c.Driver.Name())
	c.register("second." + c.Driver.Name()) // or the workload of another test could only be that of the first
	c.createForeignClass("second." + c.Driver.Name())
	first := c.pendingClaim(fixture.Claim("first").Class(c.defaultClass()))
	c.prints(explainClaimDoc, "first", "/first is waiting, and the cause is unknown: no Lease shows a sidecar")
	c.prints(explainTrialDoc, "first", "the cause is unknown", "disk-"+string(first.UID))

	hold, release := memdriver.Block("CreateVolume")
	defer release()
	c.Driver.Add(hold)
	c.startDeployment("--timeout=5m", "--retry-interval-start=10ms", "--retry-interval-max=100ms",
		"--shutdown-drain-timeout=1s")
	c.waitForCreate("pvc-" + string(first.UID))
	c.explains("first", "/first is in progress", "runs in pod csi-"+c.Namespace)
	release()
	_, pv := c.Bound(t, "first")

	c.Driver.ClearRules()
	c.Driver.Add(memdriver.Fail("CreateVolume", codes.Unavailable, 0)) // the operation stays open
	c.Claim(t, fixture.Claim("second").Class(c.defaultClass()))
	c.Event(t, "second", "ProvisioningFailed")
	await.Eventually(t, "14 calls have failed", func(context.Context) (bool, error) {
		return len(c.Driver.Calls("CreateVolume")) > 15, nil
	})
	c.explains("second", "/second is failing: ", "told to fail", "Last failure")

	c.Driver.Stop()
	c.prints(explainInPodDoc, "second", "/second is blocked: the driver is not connected")
	c.prints(explainInPodDoc, "first", "/first is not waiting for anything")

	c.pod.Stop(await.Patience)
	c.prints(explainClaimDoc, "second", "/second is blocked: no sidecar is active")
	c.prints(explainVolumeDoc, pv.Name, "is not waiting for anything: its phase is Bound")
}

func TestDocumentedExplainShowsAFailedDetach(t *testing.T) {
	t.Parallel()
	c := newOnCall(t, memdriver.Config{})
	volumes, attachments := c.Client.CoreV1().PersistentVolumes(), c.Client.StorageV1().VolumeAttachments()
	name, gone := "pv-"+c.Namespace, fixture.Claim("gone").Namespace(c.Namespace).UID("gone").Obj()
	cluster.Create(t, volumes.Create, fixture.PV(name).ProvisionedBy(c.Driver.Name()).BoundTo(gone).Obj())
	attachment := cluster.Create(t, attachments.Create, fixture.Attachment(name, c.Driver.Name(), name, "some-node"))
	attachment.Status.DetachError = &storagev1.VolumeError{Message: "the device is busy"}
	must[*storagev1.VolumeAttachment](t)(attachments.UpdateStatus(t.Context(), attachment, metav1.UpdateOptions{}))
	await.Eventually(t, "the PersistentVolume is released", func(ctx context.Context) (bool, error) {
		pv, err := volumes.Get(ctx, name, metav1.GetOptions{})
		return err == nil && pv.Status.Phase == corev1.VolumeReleased, err
	})
	c.prints(explainVolumeDoc, name, "is blocked: the volume cannot be detached from node some-node", "the device is busy")
	if got := c.run(explainAllDoc, "", "--driver="+c.Driver.Name()); !strings.Contains(got, "pv/"+name+" blocked the volume cannot") {
		t.Error("-A lacks the PersistentVolume")
	}
}

// Not parallel: the command explains the oldest claims of the whole cluster.
func TestDocumentedExplainAll(t *testing.T) {
	cluster.Long(t, "no other test can run at the same time")
	c := newOnCall(t, memdriver.Config{})
	c.Claim(t, fixture.Claim("late").Class(c.Class(t, fixture.Class("late").WaitForFirstConsumer())))
	c.Claim(t, fixture.Claim("classless").Class("nosuch"))
	foreign := fixture.Class("foreign-" + c.Namespace).Provisioner("example.com/no-csi").Obj()
	cluster.Create(t, c.Client.StorageV1().StorageClasses().Create, foreign)
	c.pendingClaim(fixture.Claim("foreign").Class(foreign.Name))

	// The table is limited, and Kubernetes may still be removing the PVCs of the previous test.
	c.eventually(explainAllDoc, "", func(output string) bool { return strings.Count(output, c.Namespace+" ") >= 3 })
	c.prints(explainAllDoc, "", c.Namespace+" foreign unknown provisioner example.com/no-csi is not a CSI driver",
		c.Namespace+" late waiting no pod uses the PVC", c.Namespace+` classless blocked StorageClass "nosuch" does not exist`)
	got := c.run(explainAllDoc, "", "--driver="+c.Driver.Name())
	if !strings.Contains(got, " late ") || strings.Contains(got, "classless") {
		t.Error("--driver does not select the claims of the driver")
	}
}
