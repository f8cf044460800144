package e2e

import (
	"context"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	leaderelection "github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

const mayBeGone = "the data may be gone"

// doubtedRescue has a released volume, whose PVC "data" was recreated. The sidecar is dead, so the
// test decides whether the volume is erased, but the sidecar's Lease still shows it as the leader.
type doubtedRescue struct {
	*environment
	class         string
	data, interim userData
	// kubeconfig is the one for the first run of undelete.
	kubeconfig string
}

func newDoubtedRescue(t *testing.T) *doubtedRescue {
	t.Helper()
	s, class, data := withDeletedClaim(t)
	d := &doubtedRescue{environment: s, class: class, data: data, kubeconfig: s.Cluster.Kubeconfig()}
	d.interim = s.createAndFill("data", class)
	s.killIdle()
	return d
}

// stripShield leaves the PersistentVolume as it is once a deletion can begin. No sidecar must be running.
func (s *environment) stripShield(name string) {
	s.t.Helper()
	s.changePV(name, func(pv *corev1.PersistentVolume) { pv.Annotations = shield.Remove(pv).AppliedTo(pv).Annotations })
}

func (d *doubtedRescue) removeDelay() {
	d.stripShield(d.data.pv.Name)
	d.setDeleteDelay(d.class, "0")
	d.changePV(d.data.pv.Name, func(pv *corev1.PersistentVolume) { delete(pv.Annotations, wellknown.AnnDeleteDelay) })
}

func (d *doubtedRescue) patch(body string) {
	pvs := d.Client.CoreV1().PersistentVolumes()
	options := metav1.PatchOptions{FieldManager: "kubectl-patch"}
	must[*corev1.PersistentVolume](d.t)(pvs.Patch(d.t.Context(), d.data.pv.Name, types.MergePatchType, []byte(body), options))
}

func (d *doubtedRescue) setRetain() { d.patch(`{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`) }

// awaitSecondAfterRelease waits until the API server can tell a write from the release.
func (d *doubtedRescue) awaitSecondAfterRelease() {
	released := d.awaitPV(d.data.pv.Name, "is released", isReleased).Status.LastPhaseTransitionTime
	await.Eventually(d.t, "the second of the release is over", func(context.Context) (bool, error) {
		return time.Since(released.Time) > time.Second, nil
	})
}

// originalLeadsIn imitates the leader Lease that external-provisioner has held for an hour.
func (d *doubtedRescue) originalLeadsIn(namespace string) {
	d.leaseToOriginal(namespace, time.Now().Add(-time.Hour))
}

// failAfterWrite makes the first run's reads of the resource fail from its first write on.
func (d *doubtedRescue) failAfterWrite(resource string, beforeWrite func()) {
	var hasWritten atomic.Bool
	d.kubeconfig = interceptAPI(d.t, d.kubeconfig, func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPatch && !hasWritten.Swap(true) {
			beforeWrite()
		}
		fails := hasWritten.Load() && strings.HasSuffix(r.URL.Path, resource)
		if fails {
			http.Error(w, "etcd is down", http.StatusInternalServerError)
		}
		return fails
	})
}

// retainWithoutReservation runs an undelete that sets Retain, and is then refused.
func (d *doubtedRescue) retainWithoutReservation(kubeconfig string) {
	d.Claim(d.t, fixture.Claim("taken").Class(d.class))
	d.wantAnswer(kubeconfig, "undelete data --as-claim=taken", 1, "already exists")
	pv := d.awaitPV(d.data.pv.Name, "is released", isReleased)
	expect(d.t, pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain, "Retain")
}

func (d *doubtedRescue) erase() {
	connection := must[*grpc.ClientConn](d.t)(grpc.NewClient("unix://"+d.Driver.Socket(), grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer func() { _ = connection.Close() }()
	request := &csi.DeleteVolumeRequest{VolumeId: d.data.pv.Spec.CSI.VolumeHandle}
	must[*csi.DeleteVolumeResponse](d.t)(csi.NewControllerClient(connection).DeleteVolume(d.t.Context(), request))
}

var printedUndelete = regexp.MustCompile(`(?m)^  \S+ (undelete .*)$`)

// run runs the plugin, and returns its output as one line, and the command that it suggests, or "".
func (d *doubtedRescue) run(arguments string) (output, next string) {
	d.t.Helper()
	if arguments == "" {
		d.t.Fatal("no command was suggested")
	}
	out, _ := exec.CommandContext(d.t.Context(), sidecar.Binary(d.t), strings.Fields(arguments)...).CombinedOutput()
	d.t.Logf("$ %s\n%s", arguments, out)
	if match := printedUndelete.FindSubmatch(out); match != nil {
		next = string(match[1])
	}
	return strings.Join(strings.Fields(string(out)), " "), next
}

// wantDoubt is like run for a command that must say that the data may be gone.
func (d *doubtedRescue) wantDoubt(arguments string) (output, next string) {
	d.t.Helper()
	output, next = d.run(arguments)
	if !strings.Contains(output, "may be gone") || strings.Contains(output, "is safe") {
		d.t.Fatal("the doubt is missing")
	}
	return output, next
}

// waysIntoDoubt has each way in which a volume may have been erased although its PV is still there.
var waysIntoDoubt = map[string]func(*doubtedRescue){
	"no delay":            (*doubtedRescue).removeDelay,
	"the delay has ended": func(d *doubtedRescue) { d.setDeleteDelay(d.class, "1s"); d.awaitSecondAfterRelease() },
	"the original":        func(d *doubtedRescue) { d.originalLeadsIn(d.Namespace) },
	"the original, and then Retain": func(d *doubtedRescue) {
		d.originalLeadsIn(d.Namespace)
		d.awaitSecondAfterRelease()
		d.setRetain()
	},
	"a rival": func(d *doubtedRescue) {
		d.attachVolume(d.data.pv.Name)
		d.originalLeadsIn(metav1.NamespaceSystem)
	},
	"a rival, and a refused first attempt": func(d *doubtedRescue) {
		d.attachVolume(d.data.pv.Name)
		d.originalLeadsIn(metav1.NamespaceSystem)
		d.awaitSecondAfterRelease()
		d.retainWithoutReservation(d.kubeconfig)
	},
	"a late detach, and a refused first attempt": func(d *doubtedRescue) {
		d.removeDelay()
		d.awaitSecondAfterRelease()
		d.retainWithoutReservation(d.beforePatch(d.attachVolume(d.data.pv.Name)))
	},
	"a late detach": func(d *doubtedRescue) {
		d.removeDelay()
		d.kubeconfig = d.beforePatch(d.attachVolume(d.data.pv.Name))
	},
	"an attachment that cannot be confirmed": func(d *doubtedRescue) {
		d.removeDelay()
		d.failAfterWrite("volumeattachments", d.attachVolume(d.data.pv.Name))
	},
	"a shortened delay": func(d *doubtedRescue) {
		d.kubeconfig = d.beforePatch(func() { d.setDeleteDelay(d.class, "0") })
	},
	"a shortened delay that cannot be confirmed": func(d *doubtedRescue) {
		d.failAfterWrite("storageclasses", func() { d.setDeleteDelay(d.class, "0") })
	},
	"a manual reservation": func(d *doubtedRescue) {
		d.removeDelay()
		d.patch(`{"spec":{"claimRef":{"uid":null}}}`)
	},
	"a call that was sent": func(d *doubtedRescue) {
		d.patch(`{"metadata":{"annotations":{"` + wellknown.AnnDeletionSent + `":"` + time.Now().UTC().Format(time.RFC3339) + `"}}}`)
	},
}

// The user repeats the command, sets Retain as most people would, and then does what the command prints.
func TestDoubtLastsUntilTheFilesAreFound(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "two rescues for each way into a doubt")
	for way, enter := range waysIntoDoubt {
		for fate, isErased := range map[string]bool{"erased": true, "intact": false} {
			t.Run(way+"/"+fate, func(t *testing.T) {
				t.Parallel()
				d := newDoubtedRescue(t)
				d.stripShield(d.data.pv.Name)
				enter(d)
				if isErased {
					d.erase()
				}

				undelete := "undelete data -n " + d.Namespace + " --kubeconfig="
				d.wantDoubt(undelete + d.kubeconfig)
				undelete += d.Cluster.Kubeconfig()
				d.wantDoubt(undelete)
				d.setRetain()
				d.wantDoubt(undelete + " --restart")
				_, ownClaim := d.wantDoubt(undelete)

				d.wantDoubt(ownClaim)
				d.Bound(t, "data-old")
				output, takeNameBack := d.wantDoubt(ownClaim)
				wantOutput(t, output, "delete PVC data-old")
				if _, pv := d.Bound(t, "data"); pv.UID != d.interim.pv.UID {
					t.Fatal("the working PVC was replaced")
				}
				if isErased {
					return
				}

				d.wantBackIn("data-old", d.data)
				d.removeClaims("data-old")
				_, restart := d.run(takeNameBack)
				d.run(restart)
				d.wantBackIn("data", d.data)
				d.wantIntact(d.interim)
			})
		}
	}
}

func TestRollbackRaisesNoDoubt(t *testing.T) {
	t.Parallel()
	d := newDoubtedRescue(t)
	d.awaitSecondAfterRelease()
	d.setRetain()
	d.originalLeadsIn(d.Namespace)
	leases := d.Client.CoordinationV1().Leases(d.Namespace)
	if err := cluster.Modify(t.Context(), leaderelection.LeaseName(d.Driver.Name()), leases.Get, leases.Update, func(lease *coordinationv1.Lease) {
		lease.Spec.AcquireTime = new(metav1.NowMicro())
	}); err != nil {
		t.Fatal(err)
	}
	d.wantAnswer(d.kubeconfig, "undelete data", 0, "data is safe")
}
