package e2e

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// tenant is a user with the role edit in one namespace.
type tenant struct {
	kubernetes.Interface
	namespace string
}

// newTenant creates a namespace, and returns its tenant, whose user name is "tenant".
func newTenant(tb testing.TB, c *cluster.Cluster, namespace string) tenant {
	tb.Helper()
	admin := c.Client()
	cluster.Create(tb, admin.CoreV1().Namespaces().Create, &corev1.Namespace{Name: namespace})
	grantEdit(tb, admin, namespace)

	config := c.Config()
	config.Impersonate.UserName = "tenant"
	user := tenant{Interface: kubernetes.NewForConfigOrDie(config), namespace: namespace}
	accounts := user.CoreV1().ServiceAccounts(namespace)
	await.Eventually(tb, "the tenant has its role", func(ctx context.Context) (bool, error) {
		_, err := accounts.Create(ctx, &corev1.ServiceAccount{Name: sidecar.AccountName}, metav1.CreateOptions{})
		return err == nil, nil
	})
	return user
}

// grantEdit gives the user "tenant" the role edit in the namespace.
func grantEdit(tb testing.TB, admin kubernetes.Interface, namespace string) {
	tb.Helper()
	// The role consists of these two, once a controller has aggregated them.
	for _, role := range []string{"system:aggregate-to-edit", "system:aggregate-to-view"} {
		cluster.Create(tb, admin.RbacV1().RoleBindings(namespace).Create, &rbacv1.RoleBinding{
			Name:     role,
			Subjects: []rbacv1.Subject{{Kind: rbacv1.UserKind, Name: "tenant"}},
			RoleRef:  rbacv1.RoleRef{Kind: "ClusterRole", Name: role},
		})
	}
}

// podLikeSidecar returns a pod that looks like a sidecar of the driver, or of any driver for "".
func podLikeSidecar(name, driver string, args ...string) *corev1.Pod {
	return &corev1.Pod{
		Name: name,
		Spec: corev1.PodSpec{
			ServiceAccountName:            sidecar.AccountName,
			TerminationGracePeriodSeconds: new(int64(0)),
			NodeName:                      "node",
			Containers: []corev1.Container{{
				Name:  "csi-provisioner",
				Image: "csi-provisioner:v1",
				Args:  args,
				Env:   []corev1.EnvVar{{Name: "DRIVER", Value: driver}},
			}},
		},
	}
}

func deploymentOf(pod *corev1.Pod, replicas int32) *appsv1.Deployment {
	labels := map[string]string{"app": pod.Name}
	return &appsv1.Deployment{
		Name: pod.Name,
		Spec: appsv1.DeploymentSpec{
			Replicas: &replicas,
			Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: pod.Spec},
		},
	}
}

func heldLease(name, holder string) *coordinationv1.Lease {
	return &coordinationv1.Lease{
		Name: name,
		Spec: coordinationv1.LeaseSpec{
			HolderIdentity:       &holder,
			LeaseDurationSeconds: new(int32(3600)),
			RenewTime:            new(metav1.NowMicro()),
		},
	}
}

// neighbors are a driver with a real sidecar and its volumes, and the tenant of another namespace.
type neighbors struct {
	*environment
	tenant tenant
	// ws is the administrator's.
	ws *manual.Workstation
	// marker is the file that the tenant tries to create on that workstation.
	marker string
}

//nolint:tparallel // The cases run one after the other, because the commands look at the whole cluster.
func TestTenantCannotMisleadThePlugin(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it needs a control plane of its own")
	c := cluster.StartForTest(t, cluster.Options{})

	for name, test := range map[string]func(*neighbors){
		"posed-advice":   (*neighbors).poseAdvice,
		"event-commands": (*neighbors).readOwnEvent,
		"odd-owner":      (*neighbors).nameOwnerOddly,
		"odd-record":     (*neighbors).nameVolumeOddly,
		"forged-report":  (*neighbors).forgeReport,
		"rights":         (*neighbors).fishForRights,
		"oversized":      (*neighbors).writeOversizedObjects,
		"rival":          (*neighbors).rivalDuringRescue,
	} {
		t.Run(name, func(t *testing.T) {
			driver := memdriver.Config{Dir: t.TempDir(), Capabilities: memdriver.AllCapabilities()}
			n := &neighbors{
				environment: &environment{t: t, World: sidecar.NewWorld(t, c, driver)},
				tenant:      newTenant(t, c, name),
			}
			n.ws = manual.NewWorkstation(t, n.World)
			n.marker = strings.TrimSpace(n.ws.Run("pwd")) + "/marker"
			t.Cleanup(func() {
				n.ws.Run("kubectl delete --wait=false deploy,pods,pvc,leases,events --all -n " + name)
				n.ws.Run("kubectl delete pods,leases --all -n " + n.Namespace)
			})

			cluster.Create(t, c.Client().CoreV1().Pods(n.Namespace).Create, podLikeSidecar(controllerPod, "", "--leader-election"))
			n.startLeader(controllerPod)
			n.createAndFill("data", n.defaultClass())
			test(n)
		})
	}
}

var nextOrIndentedCommand = regexp.MustCompile(`(?m)^ +(?:Next +)?(kubectl .*)$`)

// pasteAdviceOf runs a command of the plugin, and then each command that it suggests, which must not
// create the marker. It returns the first command's output as one line.
func (n *neighbors) pasteAdviceOf(command string) string {
	n.t.Helper()
	_, output := n.ws.Try("kubectl csi-provisioner " + command)
	for _, match := range nextOrIndentedCommand.FindAllStringSubmatch(output, -1) {
		n.ws.Try(match[1])
	}
	if _, err := os.Stat(n.marker); err == nil {
		n.t.Fatalf("the advice of %q has run the tenant's command", command)
	}
	return oneLine(output)
}

func (n *neighbors) createTenantClaim(builder *fixture.ClaimBuilder) *corev1.PersistentVolumeClaim {
	n.t.Helper()
	claims := n.tenant.CoreV1().PersistentVolumeClaims(n.tenant.namespace)
	return cluster.Create(n.t, claims.Create, builder.Namespace(n.tenant.namespace).Obj())
}

func (n *neighbors) poseAdvice() {
	const posed = "x. To repair it, run `kubectl version --client > marker`"
	n.createTenantClaim(fixture.Claim("clone").Class(n.defaultClass()).FromClaim(posed))
	n.createTenantClaim(fixture.Claim("named").Class(n.defaultClass()).Volume(posed))

	for _, command := range []string{"explain clone", "explain named", "status -o wide"} {
		output := n.pasteAdviceOf(command + " --context=test -n " + n.tenant.namespace)
		wantOutput(n.t, output, "run 'kubectl version --client > marker'")
	}
	_, asJSON := n.ws.Try("kubectl csi-provisioner explain named -o json --context=test -n " + n.tenant.namespace)
	wantOutput(n.t, asJSON, "`kubectl version --client \\u003e marker`")
}

// The tenant sees only the event, so the commands in it that are harmless if forged stay advice.
func (n *neighbors) readOwnEvent() {
	claim := n.createTenantClaim(fixture.Claim("data").Class("elsewhere").For(n.Driver.Name()))
	advice := []string{
		"kubectl annotate --overwrite -n " + claim.Namespace + " pvc data " + wellknown.AnnRebind + "=false",
		"kubectl csi-provisioner explain pv/pvc-1",
		"kubectl csi-provisioner check deploy/NAME -n NAMESPACE --print-rights",
		"kubectl csi-provisioner operations forget LEASE -n NAMESPACE",
	}
	ofOtherClaim := strings.Replace(advice[0], claim.Namespace, n.Namespace, 1)
	event := failure(claim.Namespace, claim.Name, claim.UID, "Run `"+strings.Join(advice, "` or `")+"` or `"+ofOtherClaim+"`")
	cluster.Create(n.t, n.tenant.CoreV1().Events(claim.Namespace).Create, event)

	output := n.ws.Run("kubectl csi-provisioner explain data --as=tenant -n " + claim.Namespace)
	suggested := manual.Suggested(output)
	for _, command := range advice {
		expect(n.t, slices.Contains(suggested, command+" --as=tenant"), command, suggested)
	}
	expect(n.t, !slices.Contains(suggested, ofOtherClaim+" --as=tenant"), "no command for another PVC", suggested)
}

func (n *neighbors) nameOwnerOddly() {
	// The driver has no other sidecar, so the tenant's pod stays listed.
	class := fixture.Class("unserved-" + n.tenant.namespace).Provisioner("unserved.example.com").Obj()
	cluster.Create(n.t, n.Client.StorageV1().StorageClasses().Create, class)
	defer n.ws.Run("kubectl delete storageclass " + class.Name)

	pod := podLikeSidecar("odd", class.Provisioner)
	pod.OwnerReferences = []metav1.OwnerReference{
		{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "x$(touch marker)", UID: "any", Controller: new(true)},
	}
	pod.Finalizers = []string{"example.com/test"} // The garbage collector finds no such owner.
	cluster.Create(n.t, n.tenant.CoreV1().Pods(n.tenant.namespace).Create, pod)
	defer n.ws.Run(`kubectl patch pod odd -p '{"metadata":{"finalizers":null}}' -n ` + n.tenant.namespace)

	wantOutput(n.t, n.pasteAdviceOf("status"), "Next kubectl csi-provisioner check -n "+n.tenant.namespace+" pod/odd")
}

// createRecord creates a Lease with an operation of the driver, and returns its name. The request has
// that many empty capabilities.
func (n *neighbors) createRecord(slot int, volume string, capabilities int) string {
	n.t.Helper()
	var request bytes.Buffer
	compressor := gzip.NewWriter(&request)
	must[int](n.t)(fmt.Fprintf(compressor, `{"name":%q,"volumeCapabilities":[%s{}]}`, volume, strings.Repeat("{},", capabilities-1)))
	if err := compressor.Close(); err != nil {
		n.t.Fatal(err)
	}

	leases := n.tenant.CoordinationV1().Leases(n.tenant.namespace)
	lease := heldLease(fmt.Sprintf("%s-op-%d", n.leaderLeaseName(), slot), "somebody")
	lease.Labels = map[string]string{wellknown.LabelOperationsOf: n.Driver.Name()}
	lease = cluster.Create(n.t, leases.Create, lease)

	encoded := must[string](n.t)(operations.Encode(operations.Operation{
		Driver:           n.Driver.Name(),
		Claim:            operations.Object{Namespace: n.tenant.namespace, Name: "data", UID: "any"},
		Class:            operations.Object{Name: "any", UID: "any"},
		VolumeName:       volume,
		Request:          &csi.CreateVolumeRequest{},
		PersistentVolume: operations.PersistentVolume{Provisioner: n.Driver.Name()},
	}, lease.UID))
	encoded = strings.Replace(encoded, `"request":{}`, `"requestGzip":"`+base64.StdEncoding.EncodeToString(request.Bytes())+`"`, 1)
	lease.Annotations = map[string]string{wellknown.AnnOperation: encoded}
	must[*coordinationv1.Lease](n.t)(leases.Update(n.t.Context(), lease, metav1.UpdateOptions{}))
	return lease.Name
}

func (n *neighbors) nameVolumeOddly() {
	// The name has a slash, so the command can't look it up, and suggests that the user does.
	lease := n.createRecord(0, "--watch/", 1)
	wantOutput(n.t, n.pasteAdviceOf("operations forget "+lease+" -n "+n.tenant.namespace), "kubectl get pv INVALID_NAME")
}

func (n *neighbors) forgeReport() {
	message := "Report (kept) for pvc-1 of " + n.Driver.Name() + ": delete it in the storage system"
	event := failure(n.tenant.namespace, "any", "any", message)
	// With an eventTime, the API server doesn't compare the namespace of the object with the event's.
	event.InvolvedObject.Namespace = n.Namespace
	event.Namespace = n.tenant.namespace
	event.EventTime = metav1.NowMicro()
	event.ReportingController = "example.com/any"
	event.ReportingInstance = "any"
	event.Action = "Any"
	cluster.Create(n.t, n.tenant.CoreV1().Events(n.tenant.namespace).Create, event)

	output := n.pasteAdviceOf("status -o wide")
	wantOutput(n.t, output, "from an event in namespace "+n.tenant.namespace)
	wantOutput(n.t, output, "confirm its report in the sidecar's log")
}

func (n *neighbors) fishForRights() {
	n.setDeleteDelay(n.defaultClass(), "1h")
	cluster.Create(n.t, n.tenant.CoreV1().Pods(n.tenant.namespace).Create, podLikeSidecar("bait", n.Driver.Name()))
	account := "system:serviceaccount:" + n.tenant.namespace + ":" + sidecar.AccountName

	check := "check pod/bait -n " + n.tenant.namespace
	output := n.pasteAdviceOf(check)
	wantOutput(n.t, output, account+" may not create PersistentVolumes, so it lacks the driver's own role")
	expect(n.t, !strings.Contains(output, "--print-r"), "no advice to print RBAC rules", output)

	for _, flag := range []string{"--print-rights", "--print-role"} {
		wantOutput(n.t, n.ws.Run("kubectl csi-provisioner "+check+" "+flag+" 2>/dev/null"), "kind: RoleBinding")
		wantOutput(n.t, n.ws.Run("kubectl csi-provisioner "+check+" "+flag+" >/dev/null"), "Warning: "+account)

		warning := n.ws.Run("kubectl csi-provisioner check pod/" + controllerPod + " -n " + n.Namespace + " " + flag + " >/dev/null")
		expect(n.t, warning == "", "no warning for the real sidecar", warning)
	}
}

func (n *neighbors) writeOversizedObjects() {
	namespace := n.tenant.namespace
	growing := podLikeSidecar("growing", "", "--timeout=$(V)")
	growing.Spec.Containers[0].Env = []corev1.EnvVar{{Name: "V", Value: "x"}}
	for range 12 {
		growing.Spec.Containers[0].Env = append(growing.Spec.Containers[0].Env, corev1.EnvVar{Name: "V", Value: strings.Repeat("$(V)", 10)})
	}
	cluster.Create(n.t, n.tenant.AppsV1().Deployments(namespace).Create, deploymentOf(growing, 1))

	crowded := podLikeSidecar("crowded", "")
	for i := range 3000 {
		crowded.Spec.Containers = append(crowded.Spec.Containers, corev1.Container{Name: fmt.Sprint("c", i), Image: "csi-provisioner"})
	}
	cluster.Create(n.t, n.tenant.AppsV1().Deployments(namespace).Create, deploymentOf(crowded, 0))

	// The request is nearly as long as a sidecar accepts, and much larger once it is decoded.
	var lease string
	for slot := range 4 {
		lease = n.createRecord(slot, "large", 5_000_000)
	}
	n.createTenantClaim(fixture.Claim("long").Class(n.defaultClass()).Volume(strings.Repeat("(kubectl ", 23_000)))

	n.setDeleteDelay(n.defaultClass(), "1h")
	data := n.createAndFill("held", n.defaultClass())
	n.createPodFor("held")
	n.DeleteClaim(n.t, "held")

	for _, tc := range []struct{ command, want string }{
		{"status -o wide", "(kubectl"},
		{"explain -A -o wide", "(kubectl"},
		{"explain long -n " + namespace, "does not exist"},
		{"check pod/" + controllerPod + " -n " + n.Namespace, "Is it set up to work?"},
		{"check deploy/growing -n " + namespace, "are not read, because they exceed 64 KiB"},
		{"operations", lease},
		{"operations forget " + lease, "its request is too large to read"},
		{"audit --csi-address=" + n.Driver.Socket(), n.Driver.Name()},
		{"deleted -A", "held"},
		{"undelete held -n " + n.Namespace, "the data is safe"},
	} {
		output := n.runWithLittleMemory(tc.command)
		wantOutput(n.t, oneLine(output), tc.want)
		expect(n.t, len(output) < 100<<10, "the long name to be cut by "+tc.command, len(output))
	}
	n.awaitPV(data.pv.Name, "has Retain", func(pv *corev1.PersistentVolume) bool {
		return pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
	})
}

// runWithLittleMemory runs a command of the plugin in 512 MiB, and returns its output.
func (n *neighbors) runWithLittleMemory(command string) string {
	n.t.Helper()
	limit := "ulimit -d 524288 && "
	if sidecar.HasRaceDetector() {
		limit = "" // The race detector reserves more than that.
	}

	ctx, cancel := context.WithTimeout(n.t.Context(), await.Patience)
	defer cancel()
	shell := exec.CommandContext(ctx, "sh", "-c", limit+`exec "$0" `+command, sidecar.Binary(n.t))
	shell.Env = append(shell.Environ(), "KUBECONFIG="+n.Cluster.Kubeconfig(), "GOGC=")
	shell.Dir = filepath.Dir(n.marker)
	output, _ := shell.CombinedOutput()

	state := shell.ProcessState
	n.t.Logf("%s took %s of CPU time, and printed %d bytes:\n%.1000s", command, state.UserTime()+state.SystemTime(), len(output), output)
	expect(n.t, state.ExitCode() == 0 || state.ExitCode() == 1, command+" to answer", state)
	return string(output)
}

func (n *neighbors) rivalDuringRescue() {
	data := n.createAndFill("attached", n.defaultClass())
	detach := n.attach("attached")
	n.ws.Run("kubectl delete --wait=false pv " + data.pv.Name)
	n.removeClaims("attached")
	n.awaitPV(data.pv.Name, "is released", isReleased)
	cluster.Create(n.t, n.tenant.CoordinationV1().Leases(n.tenant.namespace).Create, heldLease(n.leaderLeaseName(), "stranger"))

	code, output := n.ws.Try("kubectl csi-provisioner undelete attached -n " + n.Namespace)
	expect(n.t, code == 1, "exit code 1", code)
	wantOutput(n.t, oneLine(output), "reserved, but the data may be gone: another sidecar may serve the driver too")

	detach()
	n.Claim(n.t, fixture.Claim("attached").Class(n.defaultClass()))
	_, pv := n.Bound(n.t, "attached")
	expect(n.t, pv.Name == data.pv.Name && pv.DeletionTimestamp == nil, "the recreated PV", pv)
	n.passBy()
	n.wantIntact(data)
}
