package e2e

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// installed is a driver with a Deployment and one pod. There is no kubelet: the test sets the status of the pod.
type installed struct{ *onCall }

// install creates the objects of a driver whose sidecar has that image and service account.
func install(t *testing.T, c *cluster.Cluster, driver memdriver.Config, image, account string) *installed {
	t.Helper()
	s := &environment{t: t, World: sidecar.NewWorld(t, c, driver)}
	s.register(driver.Name)
	if account != sidecar.AccountName {
		cluster.Create(t, s.Client.CoreV1().ServiceAccounts(s.Namespace).Create, &corev1.ServiceAccount{Name: account})
	}
	d := deploy.Decode[appsv1.Deployment](t, deploy.Objects(t, "deployment.yaml")[0])
	d.Namespace, d.Name, d.Spec.Replicas = s.Namespace, "controller", new(int32(1))
	d.Spec.Template.Spec.ServiceAccountName, d.Spec.Template.Spec.Containers[0].Image = account, image
	cluster.Create(t, s.Client.AppsV1().Deployments(s.Namespace).Create, d)
	pod := &corev1.Pod{Name: controllerPod, Labels: d.Spec.Template.Labels, Spec: d.Spec.Template.Spec}
	pod.Spec.NodeName = "node-1"
	s.Pod(t, pod)
	return &installed{&onCall{environment: s}}
}

var (
	runs    = corev1.ContainerStatus{Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}
	unready = corev1.ContainerStatus{State: runs.State}
	crashes = corev1.ContainerStatus{
		RestartCount: 7, State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}},
		LastTerminationState: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Reason: "Error", ExitCode: 2, Message: secretValue}},
	}
)

// report sets the states of the containers, as a kubelet does.
func (in *installed) report(ofSidecar, ofDriver corev1.ContainerStatus) {
	in.t.Helper()
	ofSidecar.Name, ofDriver.Name = "csi-provisioner", "driver"
	pods := in.Client.CoreV1().Pods(in.Namespace)
	if err := cluster.Modify(in.t.Context(), controllerPod, pods.Get, pods.UpdateStatus, func(pod *corev1.Pod) {
		pod.Status.Phase, pod.Status.ContainerStatuses = corev1.PodRunning, []corev1.ContainerStatus{ofSidecar}
		pod.Status.InitContainerStatuses = []corev1.ContainerStatus{ofDriver}
	}); err != nil {
		in.t.Fatal(err)
	}
}

// statusShows runs status as the docs print it until it has the exit code and all patterns, and returns its output.
// White space in the output counts as one blank.
func statusShows(t *testing.T, ws *manual.Workstation, flags string, code int, patterns ...string) (output string) {
	t.Helper()
	await.Eventually(t, fmt.Sprintf("status exits with %d and shows %q", code, patterns), func(context.Context) (bool, error) {
		var got int
		got, output = ws.Try(ws.Command("troubleshooting.md", "kubectl csi-provisioner status") + flags)
		flat := strings.Join(strings.Fields(output), " ")
		return got == code && !slices.ContainsFunc(patterns, func(p string) bool { return !regexp.MustCompile(p).MatchString(flat) }), nil
	})
	return output
}

var nextCommand = regexp.MustCompile(`(?m)^  Next +(.*)$`)

// The test has a cluster of its own, because status shows all of it. Its phases build on each other.
func TestDocumentedStatus(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it starts its own control plane")
	c := cluster.StartForTest(t, cluster.Options{})
	wrong := map[string]string{"type": "wrong"}
	block := install(t, c, memdriver.Config{Name: "block.csi.example.com", Habits: memdriver.Habits{WrongParameters: wrong}},
		"example.com/csi-provisioner:v1.1.0", sidecar.AccountName)
	block.report(runs, runs)
	o := block.Options("--leader-election", "--leader-election-lease-duration=5m", "--leader-election-renew-deadline=4m")
	o.Env = append(o.Env, "POD_NAME="+controllerPod)
	sidecar.Start(t, o)
	cluster.Create(t, block.Client.CoreV1().Secrets(block.Namespace).Create, fixture.Secret(block.Namespace, "login", map[string]string{"password": secretValue}))
	class := block.Class(t, fixture.Class("fast").
		Parameter("csi.storage.k8s.io/secret-name", "login").Parameter("csi.storage.k8s.io/secret-namespace", block.Namespace))
	for _, name := range []string{"logs", "cache"} {
		block.Claim(t, fixture.Claim(name).Class(class))
		block.Bound(t, name)
	}
	block.Claim(t, fixture.Claim("spare").Class(block.Class(t, fixture.Class("late").WaitForFirstConsumer())))

	admin, support := manual.NewWorkstation(t, block.World), manual.NewWorkstation(t, block.World)
	support.Kubeconfig = createLimitedAccount(t, block.World, shippedRights(t, explainRights))
	block.workstation = []string{"KUBERNETES_SERVICE_HOST=", "KUBECONFIG=" + support.Kubeconfig}
	healthy := statusShows(t, support, "", 0, `^Nothing is stuck\. `, "active, leader "+controllerPod, "pods ready: 1 of 1",
		"csi-provisioner v1.1.0", "Crash-safe yes", "1 waiting NoPod")
	if strings.Contains(healthy, "Unknown") || nextCommand.MatchString(healthy) {
		t.Error("a healthy cluster needs no command, and the shipped role sees all")
	}

	// Three troubles of the first driver, a second driver that is down, and a class that names neither.
	refused := block.Class(t, fixture.Class("wrong").Parameters(wrong))
	for i := range 3 {
		block.Claim(t, fixture.Claim(fmt.Sprintf("data-db-%d", i)).Class(refused))
	}
	block.Driver.Add(memdriver.Rule{Method: "DeleteVolume", Code: codes.FailedPrecondition, Message: "the volume has snapshots"})
	block.DeleteClaim(t, "cache")
	block.userPod("web-0", "node-1", claimSource("logs"))
	block.DeleteClaim(t, "logs")
	files := install(t, c, memdriver.Config{Name: "files.csi.example.com"}, "registry.k8s.io/sig-storage/csi-provisioner:v5.3.0", "no-rights")
	files.workstation = block.workstation
	files.report(unready, crashes)
	files.pendingClaim(fixture.Claim("share").Class(files.defaultClass()))
	typo := cluster.Create(t, block.Client.StorageV1().StorageClasses().Create,
		&storagev1.StorageClass{Name: "typo", Provisioner: "blokc.csi.example.com"})
	block.pendingClaim(fixture.Claim("scratch").Class(typo.Name))

	const installedDrivers = "the installed drivers are block.csi.example.com, files.csi.example.com"
	const driverDown = `the driver is down: container driver of pod ` + controllerPod + ` is not running`
	troubles := statusShows(t, support, "", 1, `^Stuck: 1 sidecar, 5 claims, 1 deletion, 1 terminating claim\.`,
		`3 stuck ProvisioningFailed, oldest \S+/data-db-0 .*wrong parameters`,
		`1 stuck VolumeFailedDelete, oldest pv/pvc-.* the volume has snapshots`,
		`1 stuck InUse, oldest \S+/logs .* pod web-0 on node node-1`,
		`no driver blokc.csi.example.com is installed.* `+installedDrivers,
		driverDown, "pods ready: 0 of 1", "external-provisioner v5.3.0 Crash-safe no",
		`Next kubectl logs -n `+files.Namespace+` `+controllerPod+` -c driver --previous`)
	if next := support.Run(nextCommand.FindStringSubmatch(troubles)[1]); !strings.Contains(next, "/data-db-0 is failing") {
		t.Error("the next command does not explain the oldest claim")
	}
	block.prints(explainClaimDoc, "scratch", "/scratch is blocked: no driver blokc.csi.example.com is installed", installedDrivers)
	// The second driver's workload holds no Lease, and doesn't name its driver.
	shareIsBlocked := "/share is blocked: the driver's sidecar might be in Deployment " + files.Namespace +
		"/controller, because every other driver already has a sidecar; if so, "
	files.prints(explainClaimDoc, "share", shareIsBlocked+driverDown, "-c driver --previous")

	admin.Try(admin.Command("troubleshooting.md", "kubectl csi-provisioner status -o yaml"))
	attachment := admin.Run("cat status.yaml")
	var parsed struct {
		Verdict string
		Drivers []struct{ WaitingClaims struct{ Count, Stuck int } }
	}
	if err := yaml.Unmarshal([]byte(attachment), &parsed); err != nil || parsed.Verdict != "stuck" || len(parsed.Drivers) != 3 ||
		parsed.Drivers[0].WaitingClaims.Count != 4 || strings.Contains(attachment, secretValue) {
		t.Errorf("the attachment has a secret, or is not complete: %+v, %v", parsed, err)
	}

	requests := func() int {
		_, _, log := runCommand(t, sidecar.Options{Kubeconfig: c.Kubeconfig()}, "status", "-v=6")
		return len(requestsOf(t, log))
	}
	before := requests()
	for i := range 20 {
		block.Claim(t, fixture.Claim(fmt.Sprintf("more-%d", i)).Class(refused))
	}
	if after := requests(); before == 0 || after != before {
		t.Errorf("%d requests before, and %d with more claims", before, after)
	}

	// The driver runs again, and the rights of its sidecar are reviewed.
	files.report(unready, runs)
	files.prints(explainClaimDoc, "share", shareIsBlocked+"the sidecar lacks RBAC permissions")
	only := " --driver=" + files.Driver.Name()
	statusShows(t, admin, only, 1, "service account "+files.Namespace+"/no-rights is not allowed to list persistentvolumeclaims",
		"Next kubectl csi-provisioner check -n "+files.Namespace+" deployment/controller")
	noReviews, _ := shippedRights(t, explainRights).without(func(r deploy.Right) bool { return r.Resource == "subjectaccessreviews" })
	guessing := manual.NewWorkstation(t, files.World)
	guessing.Kubeconfig = createLimitedAccount(t, sidecar.NewWorld(t, c, memdriver.Config{}), noReviews)
	statusShows(t, guessing, only, 1, "the sidecar probably lacks RBAC permissions")

	admin.Run("kubectl scale -n " + files.Namespace + " deployment/controller --replicas=0")
	admin.Run("kubectl delete pod -n " + files.Namespace + " " + controllerPod + " --force")
	files.prints(explainClaimDoc, "share", shareIsBlocked+"Deployment "+files.Namespace+"/controller has zero replicas")
	admin.Run(nextCommand.FindStringSubmatch(statusShows(t, support, only, 1, `^Stuck: 1 claim\.`, "zero replicas"))[1])
	statusShows(t, support, only, 1, "/controller has no pod")

	// The driver of the leader dies.
	block.report(unready, crashes)
	block.prints(explainClaimDoc, "data-db-0", "/data-db-0 is blocked: "+driverDown)

	nobody := manual.NewWorkstation(t, files.World)
	nobody.Kubeconfig = createLimitedAccount(t, files.World, rights{})
	statusShows(t, nobody, "", 1, "^Whether something is stuck is unknown", "insufficient permissions to list all persistentvolumeclaims")
}

// More than 150 volumes in their delete delay slow down kube-controller-manager, and so the claims of all drivers.
func TestStatusWarnsOfTooManyWaitingVolumes(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it starts a control plane of its own, with over 150 volumes")
	c := cluster.StartForTest(t, cluster.Options{NoControllerManager: true})
	volumes, claims := c.Client().CoreV1().PersistentVolumes(), c.Client().CoreV1().PersistentVolumeClaims(metav1.NamespaceDefault)
	// With a claim of its old name, a volume is polled in every version of Kubernetes.
	cluster.Create(t, claims.Create, fixture.Claim("data").Class("plain").For("example.com/not-csi").Obj())
	release := func(i int) {
		name := fmt.Sprintf("pv-%d", i)
		pv := cluster.Create(t, volumes.Create, fixture.PV(name).Handle(name).ProvisionedBy("block.csi.example.com").
			BoundTo(fixture.Claim("data").UID(name).Obj()).Annotation(wellknown.AnnDeleteDelay, "72h").Obj())
		pv.Status.Phase = corev1.VolumeReleased
		must[*corev1.PersistentVolume](t)(volumes.UpdateStatus(t.Context(), pv, metav1.UpdateOptions{}))
	}
	status := func() string {
		code, stdout, stderr := runCommand(t, sidecar.Options{Kubeconfig: c.Kubeconfig()}, "status")
		if t.Log(stdout, stderr); code != 0 {
			t.Errorf("exit code %d, although nothing is stuck", code)
		}
		return strings.Join(strings.Fields(stdout), " ")
	}
	for i := range 150 {
		release(i)
	}
	if output := status(); strings.Contains(output, "Warning") || !strings.Contains(output, "150 waiting DeleteDelay") {
		t.Error("want 150 waiting volumes, and no warning")
	}
	release(150)
	output := status()
	for _, part := range []string{"Warning: 151 volumes wait", wellknown.AnnDeleteDelay, "delete PersistentVolumes", "--kube-api-qps"} {
		wantOutput(t, output, part)
	}
}
