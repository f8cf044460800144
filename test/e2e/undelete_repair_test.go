package e2e

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
)

const annPreResize = "volume.alpha.kubernetes.io/pre-resize-capacity"

// expectRepaired checks, without waiting, that the PVC is as it was before, and is Bound to a healthy
// PersistentVolume with its data. It returns that PersistentVolume.
func (s *environment) expectRepaired(before *corev1.PersistentVolumeClaim, data userData) *corev1.PersistentVolume {
	t := s.t
	t.Helper()
	claim := must[*corev1.PersistentVolumeClaim](t)(s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Get(t.Context(), before.Name, metav1.GetOptions{}))
	expect(t, claim.Status.Phase == corev1.ClaimBound, "a Bound PVC", claim.Status.Phase)
	expect(t, claim.UID == before.UID, "the same PVC", claim.UID)
	expect(t, claim.DeletionTimestamp == nil, "a PVC that isn't Terminating")
	expect(t, claim.Status.Capacity.Storage().Equal(*before.Status.Capacity.Storage()), "the same capacity", claim.Status.Capacity.Storage())
	expect(t, maps.Equal(claim.Annotations, before.Annotations), "the same annotations", claim.Annotations)

	pv := must[*corev1.PersistentVolume](t)(s.Client.CoreV1().PersistentVolumes().Get(t.Context(), claim.Spec.VolumeName, metav1.GetOptions{}))
	expect(t, pv.Spec.CSI.VolumeHandle == data.pv.Spec.CSI.VolumeHandle, "the old volume", pv.Spec.CSI.VolumeHandle)
	expect(t, pv.Spec.ClaimRef.UID == claim.UID, "a PV that refers to the PVC", pv.Spec.ClaimRef)
	expect(t, pv.DeletionTimestamp == nil, "a PV that isn't Terminating")
	expect(t, pv.Annotations[annPreResize] == data.pv.Annotations[annPreResize], "the annotation of a resize as it was", pv.Annotations)
	s.wantIntact(data)
	return pv
}

// deletedPV is a PVC without a pod, whose PersistentVolume was deleted.
type deletedPV struct {
	*environment
	ws    *manual.Workstation
	claim *corev1.PersistentVolumeClaim
	data  userData
	// argument names the PersistentVolume on a command line.
	argument string
}

func (s *environment) deleteBoundPV(claim, class string) *deletedPV {
	d := &deletedPV{environment: s, ws: manual.NewWorkstation(s.t, s.World), data: s.createAndFill(claim, class)}
	d.claim, _ = s.Bound(s.t, claim)
	d.argument = "pv/" + d.data.pv.Name
	d.ws.Run("kubectl delete --wait=false " + d.argument)
	return d
}

func withDeletedPV(t *testing.T) *deletedPV {
	t.Helper()
	s := withFiles(t, memdriver.Habits{})
	s.startInPod()
	return s.deleteBoundPV("data", s.Class(t, fixture.Class("c")))
}

func (d *deletedPV) expectRepair(kubeconfig string) *corev1.PersistentVolume {
	d.t.Helper()
	d.wantAnswer(kubeconfig, "undelete "+d.argument, 0, "keeps the reclaim policy Retain")
	return d.expectRepaired(d.claim, d.data)
}

// expand does what the resizer does before the kubelet expands the file system.
func (d *deletedPV) expand() {
	d.ws.Run("kubectl patch " + d.argument + ` -p '{"spec":{"capacity":{"storage":"5Gi"}}}'`)
}

// awaitLost holds up the creation of the PersistentVolume until the binder has missed the old one.
// The command is often quicker than that.
func (d *deletedPV) awaitLost(_ http.ResponseWriter, r *http.Request) (answered bool) {
	if !createsPV(r) {
		return false
	}
	err := await.Poll(r.Context(), await.Patience, func(ctx context.Context) (bool, error) {
		claim, err := d.Client.CoreV1().PersistentVolumeClaims(d.Namespace).Get(ctx, d.claim.Name, metav1.GetOptions{})
		return err == nil && claim.Status.Phase == corev1.ClaimLost, err
	})
	expect(d.t, err == nil, "a Lost PVC", err)
	return false
}

// accountFor returns the kubeconfig of a user who may read, and use these verbs on PersistentVolumes.
func (d *deletedPV) accountFor(verbs ...string) string {
	r := shippedRights(d.t, explainRights)
	for _, verb := range verbs {
		r.cluster = append(r.cluster, deploy.Right{Resource: "persistentvolumes", Verb: verb})
	}
	return createLimitedAccount(d.t, d.World, r)
}

var repairs = map[string]func(d *deletedPV, admin string){
	"a second run, and a second accident": func(d *deletedPV, admin string) {
		first := d.expectRepair(admin)
		expect(d.t, d.expectRepair(admin).UID == first.UID, "only one recreation")
		d.ws.Run("kubectl delete --wait=false " + d.argument)
		d.expectRepair(admin)
	},
	"the advice for the PVC of an operator": func(d *deletedPV, _ string) {
		owner := cluster.Create(d.t, d.Client.CoreV1().ConfigMaps(d.Namespace).Create, &corev1.ConfigMap{Name: "db"})
		const patch = `{"metadata":{"ownerReferences":[{"apiVersion":"v1","kind":"ConfigMap","name":"db","uid":%q,"controller":true}]}}`
		d.ws.Run(fmt.Sprintf("kubectl patch pvc data -n %s -p '"+patch+"'", d.Namespace, owner.UID))
		d.ws.Obey("kubectl csi-provisioner explain " + d.argument)
		d.expectRepaired(d.claim, d.data)
	},
	"a pending expansion": func(d *deletedPV, admin string) {
		d.expand()
		d.expectRepair(admin)
	},
	"an expansion that the resizer has annotated": func(d *deletedPV, admin string) {
		d.expand()
		d.ws.Run("kubectl annotate " + d.argument + " " + annPreResize + "=1Gi")
		_, d.data.pv = d.Bound(d.t, "data")
		d.expectRepair(admin)
		d.expectRepair(admin)
	},
	"Delete is restored afterwards": func(d *deletedPV, admin string) {
		d.expectRepair(admin)
		d.ws.Run("kubectl patch " + d.argument + ` -p '{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}'`)
		d.removeClaims("data")
		d.Empty(d.t)
	},
	"no permission to create PVs": func(d *deletedPV, admin string) {
		d.wantAnswer(d.accountFor("patch"), "undelete "+d.argument, 1, "ask an administrator")
		claim, pv := d.Bound(d.t, "data")
		// A recent kube-controller-manager sets the condition Unused in its own time.
		byKubernetes := cmpopts.IgnoreFields(*claim, "ResourceVersion", "ManagedFields", "Status.Conditions")
		if diff := cmp.Diff(d.claim, claim, byKubernetes); diff != "" {
			d.t.Errorf("the PVC has changed (-before +after):\n%s", diff)
		}
		expect(d.t, pv.UID == d.data.pv.UID, "the old PV", pv.UID)
		d.expectRepair(admin)
	},
	"no permission to patch PVCs": func(d *deletedPV, _ string) {
		cluster.Long(d.t, "it waits for a resync of the binder")
		d.expectRepair(interceptAPI(d.t, d.accountFor("patch", "create"), d.awaitLost))
	},
}

func TestUndeleteRepairsADeletedBoundPV(t *testing.T) {
	t.Parallel()
	for name, test := range repairs {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := withDeletedPV(t)
			test(d, interceptAPI(t, d.Cluster.Kubeconfig(), d.awaitLost))
		})
	}
}

// interruptAt sends the signal in place of the nth write, and then does what the output says. It
// reports whether the command has had that many writes.
func (d *deletedPV) interruptAt(write int32, signal syscall.Signal) bool {
	var interrupted atomic.Bool
	isWrite := func(r *http.Request) bool {
		d.awaitLost(nil, r)
		return r.Method != http.MethodGet
	}
	output := d.interruptUndelete(d.argument, isWrite, func(n int32, p *os.Process, w http.ResponseWriter) bool {
		if n == write {
			interrupted.Store(p.Signal(signal) == nil)
			http.Error(w, "not now", http.StatusInternalServerError)
		}
		return n == write
	})

	if _, again := d.ws.Try("kubectl csi-provisioner undelete " + d.argument); strings.Contains(again, "not found") {
		expect(d.t, signal == syscall.SIGKILL, "only a kill to leave the PV missing")
		d.ws.Write("pv.json", printedManifest.FindString(output))
		d.ws.Run("kubectl create -f pv.json")
	}
	return interrupted.Load()
}

func TestRepairIsInterruptedAtEachWrite(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it repairs a volume for each write")
	// The writes are Retain, the finalizers, the new PV, its managers, the PVC, and two removals of an annotation.
	const leastWrites = 7
	for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGKILL} {
		t.Run(signal.String(), func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, memdriver.Habits{})
			// Such a class has the sidecar write PVs too, and look at Lost PVCs.
			class := s.Class(t, fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, "24h").Annotation(wellknown.AnnRebind, "true"))
			s.startInPod()

			for write := int32(1); ; write++ {
				d := s.deleteBoundPV(fmt.Sprint("data-", write), class)
				d.expand()
				wasInterrupted := d.interruptAt(write, signal)
				d.expectRepair(s.Cluster.Kubeconfig())
				if !wasInterrupted {
					expect(t, write > leastWrites, "an interruption at each write", write)
					return
				}
			}
		})
	}
}
