package e2e

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// doubleAccident is a PVC that was deleted together with its PersistentVolume, under a running pod and without a delete delay.
type doubleAccident struct {
	*environment
	ws      *manual.Workstation
	claim   string
	data    userData
	stopPod func()
}

func (a *doubleAccident) livePV() *corev1.PersistentVolume {
	return must[*corev1.PersistentVolume](a.t)(a.Client.CoreV1().PersistentVolumes().Get(a.t.Context(), a.data.pv.Name, metav1.GetOptions{}))
}

// undeleteWith runs undelete, and returns its output. between gets the nth attempt to create the PersistentVolume, and may answer it.
func (a *doubleAccident) undeleteWith(between func(n int32, p *os.Process, w http.ResponseWriter) bool) string {
	return a.interruptUndelete(a.claim, createsPV, between)
}

func createsPV(r *http.Request) bool {
	return r.Method == http.MethodPost && strings.HasSuffix(r.URL.Path, "/persistentvolumes") && !r.URL.Query().Has("dryRun")
}

// interruptUndelete runs undelete, and returns its output. between gets the nth request that
// matches and isn't a dry run, and may answer it.
func (s *environment) interruptUndelete(
	argument string, matches func(*http.Request) bool, between func(n int32, p *os.Process, w http.ResponseWriter) bool,
) string {
	var process atomic.Pointer[os.Process]
	var requests atomic.Int32
	started := make(chan struct{})
	kubeconfig := interceptAPI(s.t, s.Cluster.Kubeconfig(), func(w http.ResponseWriter, r *http.Request) bool {
		<-started
		if !matches(r) || r.URL.Query().Has("dryRun") {
			return false
		}
		return between(requests.Add(1), process.Load(), w)
	})
	var output bytes.Buffer
	command := exec.CommandContext(s.t.Context(), sidecar.Binary(s.t), "undelete", argument, "-n", s.Namespace, "--kubeconfig="+kubeconfig)
	command.Stdout, command.Stderr = &output, &output
	if err := command.Start(); err != nil {
		s.t.Fatal(err)
	}
	process.Store(command.Process)
	close(started)
	_ = command.Wait() // Even a success exits with 1 if a pod still has a deleted PVC.
	s.t.Logf("%s(%s)", &output, command.ProcessState)
	return output.String()
}

// signalled returns a test that sends the signal between the two writes. Only a process that survives it can repeat the
// create, which fails the first time.
func signalled(signal syscall.Signal) func(*doubleAccident) {
	return func(a *doubleAccident) {
		a.undeleteWith(func(n int32, p *os.Process, w http.ResponseWriter) bool {
			if n == 1 {
				expect(a.t, p.Signal(signal) == nil, "a running command")
				http.Error(w, "not now", http.StatusInternalServerError)
			}
			return n == 1
		})
	}
}

var printedManifest = regexp.MustCompile(`(?m)^\{.*\}$`)

var interruptedRecreations = map[string]func(*doubleAccident){
	"a second run": func(a *doubleAccident) {
		a.wantAnswer(a.Cluster.Kubeconfig(), "undelete "+a.claim, 1, "has been recreated")
		first := a.livePV().UID
		a.wantAnswer(a.Cluster.Kubeconfig(), "undelete "+a.claim, 1, "the data is safe")
		expect(a.t, a.livePV().UID == first, "only one recreation")
	},
	"four runs at once": func(a *doubleAccident) {
		var arrived, running sync.WaitGroup
		arrived.Add(4)
		for range 4 {
			ws, arrive := *a.ws, sync.OnceFunc(arrived.Done)
			ws.Kubeconfig = a.beforePatch(func() { arrive(); arrived.Wait() })
			running.Go(func() {
				defer arrive()
				_, output := ws.Try("kubectl csi-provisioner undelete " + a.claim + " -n " + a.Namespace)
				expect(a.t, !strings.Contains(strings.Join(strings.Fields(output), " "), "data is gone"), "no false alarm")
			})
		}
		running.Wait()
	},
	"SIGINT":  signalled(syscall.SIGINT),
	"SIGHUP":  signalled(syscall.SIGHUP),
	"SIGTERM": signalled(syscall.SIGTERM),
	"an outage": func(a *doubleAccident) {
		output := a.undeleteWith(func(n int32, _ *os.Process, _ http.ResponseWriter) bool {
			if n <= 5 {
				panic(http.ErrAbortHandler) // This closes the connection without a response.
			}
			return false
		})
		wantOutput(a.t, output, "the data is safe")
	},
	"kill -9": func(a *doubleAccident) {
		output := a.undeleteWith(func(_ int32, p *os.Process, _ http.ResponseWriter) bool { return p.Kill() == nil })
		a.wantAnswer(a.Cluster.Kubeconfig(), "undelete "+a.claim, 1, "has printed its manifest")
		a.ws.Write(a.claim+".json", printedManifest.FindString(output))
		a.ws.Run("kubectl create -f " + a.claim + ".json")
		expect(a.t, regexp.MustCompile(`kubectl create -f \S+\.json --kubeconfig=`).MatchString(output), "a command with the connection flags", output)
	},
	"no permission to create PVs at first": func(a *doubleAccident) {
		r := shippedRights(a.t, explainRights)
		r.cluster = append(r.cluster, deploy.Right{Resource: "persistentvolumes", Verb: "patch"})
		a.wantAnswer(createLimitedAccount(a.t, a.World, r), "undelete "+a.claim, 1, "Don't stop any pod")
		pv := a.livePV()
		expect(a.t, pv.UID == a.data.pv.UID && strings.Contains(strings.Join(pv.Finalizers, " "), "pv-protection"), "the old PV with its finalizers", pv.Finalizers)
		a.wantAnswer(a.Cluster.Kubeconfig(), "undelete "+a.claim, 1, "has been recreated")
	},
}

func TestUndeleteRecreatesATerminatingVolume(t *testing.T) {
	t.Parallel()
	shared := withFiles(t, memdriver.Habits{})
	class := shared.Class(t, fixture.Class("c"))
	shared.startInPod()
	for name, rescue := range interruptedRecreations {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := &doubleAccident{environment: &environment{t: t, World: shared.World}, claim: strings.ToLower(strings.ReplaceAll(name, " ", "-"))}
			a.ws = manual.NewWorkstation(t, a.World)
			_, a.stopPod = a.deleteUnderPod(a.claim, class)
			a.data = a.fill(a.claim, 1)
			if err := a.Client.CoreV1().PersistentVolumes().Delete(t.Context(), a.data.pv.Name, metav1.DeleteOptions{}); err != nil {
				t.Fatal(err)
			}

			rescue(a)
			pv := a.livePV()
			expect(t, pv.DeletionTimestamp == nil && pv.Annotations[wellknown.AnnFirstCreated] != "", "a recreated PV", pv.ObjectMeta)
			a.wantAnswer(a.Cluster.Kubeconfig(), "undelete --reserve-now "+a.claim, 0, "reserved")
			a.stopPod()
			a.ws.Run("kubectl wait --for=delete --timeout=1h pvc/" + a.claim + " -n " + a.Namespace)
			a.Claim(t, fixture.Claim(a.claim).Class(class))
			a.data.pv = pv
			a.wantBackIn(a.claim, a.data)
		})
	}
}

// Only the attachment keeps the sidecar from deleting the volume.
func TestUndeleteAfterTheFinalizerWasRemoved(t *testing.T) {
	t.Parallel()
	for name, isPVDeleted := range map[string]bool{"the PV is Released": false, "the PV is Terminating": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, memdriver.Habits{})
			class := s.Class(t, fixture.Class("c"))
			s.startLeader(controllerPod)
			ws := manual.NewWorkstation(t, s.World)
			_, stopPod := s.deleteUnderPod("data", class)
			data, detach := s.fill("data", 1), s.attach("data")
			ws.Run(`kubectl patch pvc data --type=merge -p '{"metadata":{"finalizers":null}}' -n ` + s.Namespace)
			s.awaitPV(data.pv.Name, "is released", isReleased)
			if isPVDeleted {
				ws.Run("kubectl delete --wait=false pv/" + data.pv.Name)
				// Retain would make the sidecar remove the last finalizer, and --restart keeps no copy.
				s.wantAnswer(s.Cluster.Kubeconfig(), "undelete data --restart", 1, "without --restart")
				s.passBy()
			}

			wantOutput(t, ws.Obey("kubectl csi-provisioner deleted -n "+s.Namespace), saysCheck)
			stopPod()
			detach()
			s.passBy()
			s.Claim(t, fixture.Claim("data").Class(class))
			_, pv := s.Bound(t, "data")
			expect(t, pv.Name == data.pv.Name && len(s.deletesOf(pv)) == 0, "the old volume", pv.Name)
			s.wantIntact(data)
		})
	}
}

func TestUndeleteAfterTheClaimRefWasRemoved(t *testing.T) {
	t.Parallel()
	s := &environment{t: t, World: newWorld(t)}
	pv := fixture.PV(s.Namespace).Class(s.Namespace).ProvisionedBy(s.Driver.Name()).Obj()
	// The namespace keeps the volume out of the output of other tests.
	pv.Spec.CSI.VolumeAttributes = map[string]string{wellknown.AttributeIdentity: "1-2-3", wellknown.ParamClaimNamespace: s.Namespace}
	pv.Spec.ClaimRef = nil
	cluster.Create(t, s.Client.CoreV1().PersistentVolumes().Create, pv)
	ws := manual.NewWorkstation(t, s.World)
	var patch string
	for _, command := range []string{"deleted", "undelete --all", "undelete pv/" + pv.Name, "undelete data"} {
		_, output := ws.Try("kubectl csi-provisioner " + command + " -n " + s.Namespace)
		commands := manual.Suggested(output)
		if len(commands) != 1 || !strings.Contains(output, pv.Name) || strings.Contains(strings.Join(strings.Fields(output), " "), "is gone") {
			t.Fatalf("%s: want the volume, a patch, and no false alarm", command)
		}
		patch = strings.Replace(commands[0], "VOLUME", pv.Name, 1)
	}
	ws.Run(patch)
	code, _ := ws.Try(patch)
	expect(t, code != 0, "a late paste fails")
	s.wantAnswer(s.Cluster.Kubeconfig(), "undelete data", 0, "has the reclaim policy Retain")
	s.Claim(t, fixture.Claim("data").Class(s.Namespace))
	_, bound := s.Bound(t, "data")
	expect(t, bound.Name == pv.Name, "the old volume", bound.Name)
}

// withStaticAccident applies a local PersistentVolume server-side, and deletes it and its PVC under
// a running pod. apply applies the manifest again, with that value of a label.
func withStaticAccident(t *testing.T, policy corev1.PersistentVolumeReclaimPolicy) (a *doubleAccident, apply func(label string) error) {
	t.Helper()
	// On the shared control plane, other tests would find the volume among those without a claimRef.
	world := sidecar.NewWorld(t, cluster.StartForTest(t, cluster.Options{}), memdriver.Config{})
	a = &doubleAccident{environment: &environment{t: t, World: world}, claim: "data"}
	a.createNode("node", map[string]string{corev1.LabelHostname: "node"})
	pvs := a.Client.CoreV1().PersistentVolumes()
	apply = func(label string) error {
		manifest := fmt.Appendf(nil, staticPV, a.Namespace, label, policy)
		_, err := pvs.Patch(t.Context(), a.Namespace, types.ApplyPatchType, manifest, metav1.PatchOptions{FieldManager: "gitops"})
		return err
	}
	if err := apply("first"); err != nil {
		t.Fatal(err)
	}
	a.awaitPV(a.Namespace, "is Available", func(pv *corev1.PersistentVolume) bool { return pv.Status.Phase == corev1.VolumeAvailable })

	a.data.pv, a.stopPod = a.deleteUnderPod(a.claim, a.Namespace)
	if err := pvs.Delete(t.Context(), a.data.pv.Name, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	return a, apply
}

const staticPV = `
apiVersion: v1
kind: PersistentVolume
metadata: {name: %[1]s, labels: {revision: %[2]s}}
spec:
  storageClassName: %[1]s
  persistentVolumeReclaimPolicy: %[3]s
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /mnt/disks/%[1]s}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node]}]}]}}
`

// local-static-provisioner does that, and wipes the disk if the PV is then released with Delete.
func TestUndeleteProtectsAVolumeThatAnotherProgramRecreates(t *testing.T) {
	t.Parallel()
	a, apply := withStaticAccident(t, corev1.PersistentVolumeReclaimDelete)
	output := a.undeleteWith(func(int32, *os.Process, http.ResponseWriter) bool {
		if err := apply("second"); err != nil {
			t.Error(err)
		}
		return false
	})

	pv := a.livePV()
	expect(t, pv.Labels["revision"] == "second", "the other program's PV", pv.Labels)
	expect(t, pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain, "Retain", pv.Spec)
	expect(t, pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID == a.data.pv.Spec.ClaimRef.UID, "the old claimRef", pv.Spec)
	wantOutput(t, output, "the data is safe")
}

func TestRecreatedStaticVolumeCanBeAppliedAgain(t *testing.T) {
	t.Parallel()
	a, apply := withStaticAccident(t, corev1.PersistentVolumeReclaimRetain)
	a.wantAnswer(a.Cluster.Kubeconfig(), "undelete data", 1, "has been recreated")
	if err := apply("second"); err != nil {
		t.Error(err)
	}
}
