package e2e

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// trouble is a situation for which we give a command.
type trouble struct {
	// flags are those of the sidecar, and exitCode is that of the first paste.
	flags    []string
	exitCode int
	// isClusterWide means that the plugin shows the trouble in every namespace, so it needs its own control plane.
	isClusterWide bool
	// isAfterRollback means that cause replaces the sidecar with external-provisioner.
	isAfterRollback bool

	cause func(*incident)
	// wantCured checks what the user has after a paste in time. It is called again after a second paste.
	wantCured func(*incident)
	// cureOtherwise ends the trouble without the command, and returns the check for after a late paste.
	cureOtherwise func(*incident) (wantUnharmed func())
}

// settle gives the program that runs the time to erase whatever has lost its protection.
func (tr trouble) settle(in *incident) {
	if tr.isAfterRollback {
		in.operator.originalPassesBy()
	} else {
		in.endDelays()
	}
}

func (in *incident) deleteData() { in.release(in.data.pv) }

var deletedClaim = trouble{
	cause:         (*incident).deleteData,
	wantCured:     (*incident).wantDataAfterDeploy,
	cureOtherwise: (*incident).rescue,
}

var imminentRollback = trouble{
	cause: (*incident).deleteData,
	wantCured: func(in *incident) {
		in.endDelays()
		in.wantIntact(in.data)
	},
	cureOtherwise: (*incident).rescue,
}

func (in *incident) wantPolicy(want corev1.PersistentVolumeReclaimPolicy) {
	in.t.Helper()
	pv := in.awaitPV(in.data.pv.Name, "exists", func(*corev1.PersistentVolume) bool { return true })
	expect(in.t, pv.Spec.PersistentVolumeReclaimPolicy == want, "the policy "+string(want), pv.Spec.PersistentVolumeReclaimPolicy)
	in.wantIntact(in.data)
}

var retainedAfterRescue = trouble{
	cause:     func(in *incident) { in.setReclaimPolicy(in.data.pv.Name, corev1.PersistentVolumeReclaimRetain) },
	wantCured: func(in *incident) { in.wantPolicy(corev1.PersistentVolumeReclaimDelete) },
	// The PVC has been deleted again, but is still Bound, which is all that its PV shows.
	cureOtherwise: func(in *incident) func() {
		in.run(`kubectl patch pvc CLAIM -n NAMESPACE -p "metadata: {finalizers: [example.com/held]}"`)
		in.run("kubectl delete pvc CLAIM -n NAMESPACE --wait=false")
		return func() {
			in.wantPolicy(corev1.PersistentVolumeReclaimRetain)
			in.run(`kubectl patch pvc CLAIM -n NAMESPACE --type=merge -p "metadata: {finalizers: null}"`)
		}
	},
}

// copyOfData is what applying the saved YAML of the PVC under another name creates.
func (in *incident) copyOfData() *fixture.ClaimBuilder {
	return fixture.Claim("renamed").Class(in.class).Volume(in.data.pv.Name).Annotation(storagehelpers.AnnBindCompleted, "yes")
}

var renamedClaim = trouble{
	cause: func(in *incident) {
		in.Claim(in.t, in.copyOfData())
		in.deleteData()
	},
	wantCured: func(in *incident) {
		in.wakeBinder("renamed")
		in.wantDataIn("renamed", in.data)
	},
	cureOtherwise: (*incident).rescue,
}

// In movedClaim, the other namespace is that of the sidecar.
var movedClaim = trouble{
	cause: func(in *incident) {
		in.deleteData()
		in.operator.Claim(in.t, fixture.Claim("moved").Class(in.class).Volume(in.data.pv.Name))
	},
	wantCured: func(in *incident) {
		in.operator.wakeBinder("moved")
		in.operator.wantDataIn("moved", in.data)
	},
	cureOtherwise: func(in *incident) func() {
		in.operator.removeClaims("moved")
		return in.rescue()
	},
}

var removedClaimRef = trouble{
	isClusterWide: true,
	cause: func(in *incident) {
		in.deleteData()
		in.changePV(in.data.pv.Name, func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef = nil })
	},
	wantCured: (*incident).wantDataAfterDeploy,
	cureOtherwise: func(in *incident) func() {
		in.Claim(in.t, fixture.Claim("other").Class(in.class).Volume(in.data.pv.Name))
		in.wantDataIn("other", in.data)
		return func() { in.wantDataIn("other", in.data) }
	},
}

func (in *incident) deleteDataPV() { in.deletePV(in.data.pv.Name) }

// repairPV is what somebody else does about a deleted PV. They restore Delete afterward.
func (in *incident) repairPV() (wantUnharmed func()) {
	in.run("kubectl csi-provisioner undelete pv/VOLUME")
	in.setReclaimPolicy(in.data.pv.Name, corev1.PersistentVolumeReclaimDelete)
	return in.wantData
}

var deletedBoundPV = trouble{
	cause:         (*incident).deleteDataPV,
	wantCured:     (*incident).wantData,
	cureOtherwise: (*incident).repairPV,
}

// unprotectedPV is deletedBoundPV for advice that only keeps the files when the PVC is deleted.
var unprotectedPV = trouble{
	cause: (*incident).deleteDataPV,
	wantCured: func(in *incident) {
		in.run("kubectl delete --ignore-not-found pvc CLAIM -n NAMESPACE")
		in.awaitVerdict(in.data.pv.Name, func(corev1.Event) bool { return false })
		in.wantIntact(in.data)
	},
	cureOtherwise: (*incident).repairPV,
}

// In missingPV, undelete has printed its manifest to undelete.log, and the user has written pv.yaml
// as the manual says.
var missingPV = trouble{
	cause: func(in *incident) {
		other := in.createAndFill("other", in.class)
		in.deleteDataPV()
		var isRepaired atomic.Bool
		createsNothing := interceptAPI(in.t, in.Cluster.Kubeconfig(), func(w http.ResponseWriter, r *http.Request) bool {
			isRefused := r.Method == http.MethodPost && !isRepaired.Load()
			if isRefused {
				http.Error(w, "not now", http.StatusForbidden)
			}
			return isRefused
		})
		in.run("! kubectl csi-provisioner undelete pv/VOLUME --kubeconfig=" + createsNothing + " 2>undelete.log")
		isRepaired.Store(true) // The printed command uses the same connection.
		in.run(`kubectl patch pv VOLUME --type=merge -p '{"metadata":{"finalizers":null}}'`)
		in.awaitPhase("data", corev1.ClaimLost)
		in.writeManifestAsDocumented(other.pv.Name)
	},
	wantCured: (*incident).wantDataAgain,
	cureOtherwise: func(in *incident) func() {
		pv := in.data.pv.DeepCopy()
		pv.ObjectMeta = metav1.ObjectMeta{Name: pv.Name, Annotations: pv.Annotations}
		cluster.Create(in.t, in.Client.CoreV1().PersistentVolumes().Create, pv)
		in.wantDataAgain()
		return in.wantData
	},
}

func (in *incident) wantDataAgain() {
	in.awaitPV(in.data.pv.Name, "is Bound", func(pv *corev1.PersistentVolume) bool { return pv.Status.Phase == corev1.VolumeBound })
	in.wakeBinder("data")
	in.wantData()
}

func (s *environment) awaitPhase(claim string, phase corev1.PersistentVolumeClaimPhase) {
	s.t.Helper()
	await.Eventually(s.t, fmt.Sprint(claim, " is ", phase), func(ctx context.Context) (bool, error) {
		live, err := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Get(ctx, claim, metav1.GetOptions{})
		return err == nil && live.Status.Phase == phase, err
	})
}

// writeManifestAsDocumented takes every value from where the manual says, and none from the test.
func (in *incident) writeManifestAsDocumented(otherVolume string) {
	const page = "troubleshooting.md"
	fields := strings.Fields(in.ws.Run(in.ws.Command(page, "kubectl get pvc CLAIM")))
	if len(fields) != 3 {
		in.t.Fatalf("the PVC has %q", fields)
	}

	in.ws.Run(manual.Command(in.t, page, "kubectl get pv OTHER_VOLUME[^`]*>pv.yaml", manual.Values{
		"VOLUME":          fields[0],
		"UID":             fields[1],
		"SIZE":            fields[2],
		"HANDLE":          in.findHandleAsDocumented(fields[0]),
		"OTHER_VOLUME":    otherVolume,
		"DRIVER":          in.Driver.Name(),
		"CLAIM":           "data",
		"CLAIM_NAMESPACE": in.Namespace,
	}))
}

var loggedHandle = regexp.MustCompile(`volumeHandle"?[=:]"([^"]+)"`)

// findHandleAsDocumented searches the sidecar's log with the manual's command, which must find only
// one handle. No kubelet serves the log, so it is read from a file.
func (in *incident) findHandleAsDocumented(pvName string) string {
	in.t.Helper()
	in.ws.Write("sidecar.log", in.operator.sidecar.Log())
	command := manual.Command(in.t, "troubleshooting.md", `kubectl logs POD .* \| grep`, manual.Values{"VOLUME": pvName})
	_, search, _ := strings.Cut(command, " | ")

	handles := sets.New[string]()
	for _, match := range loggedHandle.FindAllStringSubmatch(in.ws.Run("cat sidecar.log | "+search), -1) {
		handles.Insert(match[1])
	}
	if len(handles) != 1 {
		in.t.Fatalf("the command finds the handles %q", sets.List(handles))
	}
	return sets.List(handles)[0]
}

// In severalVolumes, VOLUME is the empty one.
var severalVolumes = trouble{
	cause: func(in *incident) {
		in.deleteData()
		in.ws.Values["VOLUME"] = in.releaseNew("data", in.class).Name
		in.startRebinding()
		in.deploy()
	},
	wantCured: (*incident).wantData,
	// The worst late paste names the volume that the PVC has got.
	cureOtherwise: func(in *incident) func() {
		in.deletePV(in.ws.Values["VOLUME"])
		in.wantData()
		in.ws.Values["VOLUME"] = in.data.pv.Name
		return in.wantData
	},
}

// startRebinding returns once the sidecar has seen the change of the class.
func (in *incident) startRebinding() {
	in.setRebindOfClass(in.class, "true")
	in.operator.passBy()
}

// recreateToFit replaces a Pending PVC with one that gets the earlier volume.
func (in *incident) recreateToFit() (wantUnharmed func()) {
	in.removeClaims("data")
	in.deploy()
	in.wantData()
	return in.wantData
}

var misfitClaim = trouble{
	cause: func(in *incident) {
		in.startRebinding()
		in.deleteData()
		in.Claim(in.t, fixture.Claim("data").Class(in.class).Size("2Gi"))
	},
	wantCured:     func(in *incident) { in.wantNewVolume() },
	cureOtherwise: (*incident).recreateToFit,
}

var restoredClaim = trouble{
	cause: func(in *incident) {
		in.startRebinding()
		in.deleteData()
		in.Claim(in.t, fixture.Claim("data").Class(in.class).Volume(in.data.pv.Name).Label("velero.io/restore-name", "r"))
	},
	wantCured:     (*incident).wantData,
	cureOtherwise: (*incident).recreateToFit,
}

var longBackoff = slices.Concat(asLeader, []string{"--retry-interval-start=1h", "--retry-interval-max=1h"})

var failedProvisioning = trouble{
	flags: longBackoff,
	cause: func(in *incident) {
		repair := in.Driver.Add(memdriver.Fail("CreateVolume", codes.Internal, 0))
		in.Claim(in.t, fixture.Claim("new").Class(in.class))
		in.Event(in.t, "new", "ProvisioningFailed")
		repair()
		in.ws.Values["CLAIM"] = "new"
	},
	wantCured: func(in *incident) { in.Bound(in.t, "new") },
	cureOtherwise: func(in *incident) func() {
		in.removeClaims("new")
		data := in.createAndFill("new", in.class)
		return func() { in.wantDataIn("new", data) }
	},
}

var failedDeletion = trouble{
	flags: longBackoff,
	cause: func(in *incident) {
		repair := in.Driver.Add(memdriver.Rule{Method: "DeleteVolume", Key: in.data.pv.Spec.CSI.VolumeHandle, Code: codes.Internal})
		in.endDelays()
		in.deleteData()
		in.awaitPVEvent(in.data.pv.Name, corev1.EventTypeWarning, "")
		in.operator.passBy() // The last changes of the PV end the backoff too.
		repair()
	},
	wantCured: func(in *incident) { in.Empty(in.t) },
	cureOtherwise: func(in *incident) func() {
		in.setReclaimPolicy(in.data.pv.Name, corev1.PersistentVolumeReclaimRetain)
		return func() { in.wantIntact(in.data) }
	},
}

// stopPodOfData ends the pod from createPodFor, if it still exists, and waits until its deleted PVC is gone.
func (in *incident) stopPodOfData() {
	if in.run("kubectl delete --ignore-not-found pod data -n NAMESPACE") != "" {
		in.awaitClaimGone("data")
	}
}

var overlookedClaim = trouble{
	exitCode: 1, // The pod still uses the PVC.
	cause: func(in *incident) {
		in.deleteUnderPod("other", in.class)
		in.createPodFor("data")
		in.DeleteClaim(in.t, "data")
	},
	wantCured: func(in *incident) {
		in.stopPodOfData()
		in.endDelays()
		in.wantIntact(in.data)
	},
	cureOtherwise: func(in *incident) func() {
		in.stopPodOfData()
		return in.rescue()
	},
}

// In terminatingNamespace, a webhook keeps the pod running while the label "held" is on its namespace.
var terminatingNamespace = trouble{
	cause: func(in *incident) {
		in.createPodFor("data")
		in.run("kubectl label namespace NAMESPACE held=NAMESPACE")
		in.refusePodDeletions(map[string]string{"held": in.Namespace}, "data")
		in.run("kubectl delete --wait=false namespace NAMESPACE")
	},
	wantCured: func(in *incident) {
		in.recreateNamespace()
		in.wantDataAfterDeploy()
	},
	cureOtherwise: func(in *incident) func() {
		in.recreateNamespace()
		return in.rescue()
	},
}

// recreateNamespace lets the namespace of terminatingNamespace go, and creates it again. A second call does nothing.
func (in *incident) recreateNamespace() {
	if in.run("kubectl get namespace NAMESPACE -o jsonpath={.status.phase}") == string(corev1.NamespaceActive) {
		return
	}
	in.run("kubectl label namespace NAMESPACE held-")
	await.Eventually(in.t, "the namespace is gone", func(ctx context.Context) (bool, error) {
		_, err := in.Client.CoreV1().Namespaces().Get(ctx, in.Namespace, metav1.GetOptions{})
		return apierrors.IsNotFound(err), sidecar.IgnoreNotFound(err)
	})
	in.run("kubectl create namespace NAMESPACE")
}

// recreateEmpty replaces the PVC with one of that size, which gets a new volume.
func (in *incident) recreateEmpty(size string) {
	in.deleteData()
	in.Claim(in.t, fixture.Claim("data").Class(in.class).Size(size))
	in.wantNewVolume()
}

var recreatedClaim = trouble{
	cause:     func(in *incident) { in.recreateEmpty("1Gi") },
	wantCured: (*incident).wantData,
	// The user gives the old volume up for a new start, and the late paste must not undo that.
	cureOtherwise: func(in *incident) func() {
		in.removeClaims("data")
		in.Claim(in.t, fixture.Claim("data").Class(in.class).Size("2Gi"))
		later := in.fill("data", 1)
		return func() { in.wantDataIn("data", later) }
	},
}

var enlargedClaim = trouble{
	cause: func(in *incident) {
		in.recreateEmpty("2Gi")
		in.ws.Values["NAME"] = "data-old"
	},
	wantCured: func(in *incident) {
		in.wantDataIn("data-old", in.data)
		in.wantNewVolume()
	},
	cureOtherwise: func(in *incident) func() {
		in.run("kubectl csi-provisioner undelete pv/VOLUME --as-claim look")
		in.wantDataIn("look", in.data)
		return func() { in.wantDataIn("look", in.data) }
	},
}

// In stuckOperation, the sidecar is killed during a call, and the class that names its Secret is deleted.
var stuckOperation = trouble{
	cause: func(in *incident) {
		operator := in.operator
		cluster.Create(in.t, in.Client.CoreV1().Secrets(operator.Namespace).Create, fixture.Secret(operator.Namespace, "secret", nil))
		endHang := in.Driver.Add(memdriver.Hang("CreateVolume", 0))
		claim := in.Claim(in.t, fixture.Claim("stuck").Class(operator.Class(in.t, in.classWithSecret())))
		in.waitForCreate(volumeNameOf(claim))
		operator.sidecar.Kill()
		endHang()

		in.run("kubectl delete storageclass " + *claim.Spec.StorageClassName)
		operator.startInPod()
		in.ws.Values["CLAIM"] = "stuck"
		in.forgetInEvent()
	},
	wantCured: func(in *incident) {
		if classes := in.run("kubectl get storageclasses"); !strings.Contains(classes, "secret-"+in.operator.Namespace) {
			in.operator.Class(in.t, fixture.Class("secret"))
		}
		in.Event(in.t, "stuck", "OperationForgotten")
		in.Bound(in.t, "stuck")
	},
	// Somebody else ends the operation, and the call for another PVC is in progress when the command is pasted.
	cureOtherwise: func(in *incident) func() {
		in.ws.Run(in.lookUpLease("kubectl annotate lease LEASE -n NAMESPACE " + wellknown.AnnForgetOperation + "=true"))
		in.Event(in.t, "stuck", "OperationForgotten")
		in.operator.Class(in.t, in.classWithSecret())
		data := in.fill("stuck", 1)
		await.Until(in.t, "the records are cleared", func() bool { return in.operator.countRecords() == 0 })

		hold, release := memdriver.Block("CreateVolume")
		hold.Times = 1
		in.Driver.Add(hold)
		in.t.Cleanup(release)
		in.waitForCreate(volumeNameOf(in.Claim(in.t, fixture.Claim("next").Class(in.class))))
		return func() {
			listed := runOperations(in.t, in.operator.Options(), "--driver="+in.Driver.Name())
			isRunning := func(op operation) bool { return op.Claim == in.Namespace+"/next" && op.State == "InFlight" }
			expect(in.t, slices.ContainsFunc(listed, isRunning), "the operation of the next PVC", listed)
			release()
			in.Bound(in.t, "next")
			in.wantDataIn("stuck", data)
		}
	},
}

func (in *incident) forgetInEvent() string {
	return in.commandInEvent(in.Namespace, "stuck", "kubectl csi-provisioner operations forget")
}

func (in *incident) classWithSecret() *fixture.ClassBuilder {
	return fixture.Class("secret").
		Parameter(wellknown.ParamSecretName, "secret").
		Parameter(wellknown.ParamSecretNamespace, in.operator.Namespace)
}

// In leftoverLeases, the sidecar has stopped. The next one stands for any provisioner that follows.
var leftoverLeases = trouble{
	cause: func(in *incident) {
		in.operator.killIdle()
		in.operator.sidecar = nil
	},
	wantCured: func(in *incident) {
		if in.operator.sidecar == nil {
			wantOutput(in.t, in.run("kubectl get leases -n "+in.operator.Namespace), "No resources found")
			in.operator.startInPod()
		}
		in.wantData()
	},
	cureOtherwise: func(in *incident) func() {
		in.operator.startInPod()
		later := in.createAndFill("later", in.class)
		return func() {
			in.wantData()
			in.wantDataIn("later", later)
		}
	},
}
