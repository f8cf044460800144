package e2e

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

func isAvailableVolume(pv *corev1.PersistentVolume) bool {
	return pv.Status.Phase == corev1.VolumeAvailable
}

// addSpareVolume adds an Available volume to the class, and returns its name.
func (s *environment) addSpareVolume(class string) string {
	s.t.Helper()
	pv := fixture.PV("spare-" + s.Namespace).Driver(s.Driver.Name()).Class(class).Policy(corev1.PersistentVolumeReclaimRetain).Obj()
	cluster.Create(s.t, s.Client.CoreV1().PersistentVolumes().Create, pv)
	return s.awaitPV(pv.Name, "is available", isAvailableVolume).Name
}

// hurryBinder changes the claim "data", which kube-controller-manager would otherwise look at only every 15 s.
func (s *environment) hurryBinder() {
	s.t.Helper()
	s.setRebindOfClaim("true")
}

func TestClaimThatGetsAnAvailableVolumeIsToldOfItsEarlierOne(t *testing.T) {
	t.Parallel()
	s, class, data := withEarlierVolume(t, rebindingClass("true"))
	spare := s.addSpareVolume(class)
	s.Claim(t, fixture.Claim("data").Class(class))
	warning := s.Event(t, "data", "VolumeNotRebound")
	for _, want := range []string{"bound to PersistentVolume " + spare, data.pv.Name, "delay ends at"} {
		wantOutput(t, warning, want)
	}
	if ref := s.awaitPV(data.pv.Name, "is released", isReleased).Spec.ClaimRef; ref.UID != data.pv.Spec.ClaimRef.UID {
		t.Errorf("the earlier volume refers to %v", ref)
	}
}

// The sidecar's write is held up until Kubernetes has bound the claim to another volume.
func TestEarlierVolumeStaysReservedWhenTheBinderChoosesAnother(t *testing.T) {
	t.Parallel()
	s, class, data := withEarlierVolume(t, fixture.Class("c").Annotation(wellknown.AnnRebind, "true").Policy(corev1.PersistentVolumeReclaimRetain))
	s.killIdle()
	s.changePV(data.pv.Name, func(pv *corev1.PersistentVolume) { pv.Annotations[storagehelpers.AnnBoundByController] = "yes" })
	var writing atomic.Bool
	proceed := make(chan struct{})
	letGo := sync.OnceFunc(func() { close(proceed) })
	defer letGo()
	o := s.inOnePod()
	o.Kubeconfig = interceptAPI(t, o.Kubeconfig, func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPatch && strings.HasSuffix(r.URL.Path, "/"+data.pv.Name) {
			writing.Store(true)
			<-proceed
		}
		return false
	})
	s.sidecar = sidecar.Start(t, o)
	s.Claim(t, fixture.Claim("data").Class(class))
	await.Eventually(t, "the sidecar writes claimRef", func(context.Context) (bool, error) { return writing.Load(), nil })
	s.addSpareVolume(class)
	s.hurryBinder()
	s.Bound(t, "data")
	letGo()

	s.awaitPV(data.pv.Name, "is available", isAvailableVolume)
	tenant := *s.World
	tenant.Namespace += "-tenant"
	cluster.Create(t, s.Client.CoreV1().Namespaces().Create, &corev1.Namespace{Name: tenant.Namespace})
	t.Cleanup(func() { s.Cluster.Vacate(context.WithoutCancel(t.Context()), tenant.Namespace) })
	tenant.Claim(t, fixture.Claim("data").Class(class))
	if _, pv := tenant.Bound(t, "data"); pv.Name == data.pv.Name {
		t.Fatal("a claim of another namespace has got the data")
	}
	wantOutput(t, s.Event(t, "data", "VolumeNotRebound"), data.pv.Name)
}

func TestClaimThatNamesItsEarlierVolumeGetsIt(t *testing.T) {
	t.Parallel()
	s, class, data := withEarlierVolume(t, rebindingClass("true"))
	// Kubernetes takes the second one, which is from saved YAML, for Lost.
	for _, b := range []*fixture.ClaimBuilder{fixture.Claim("data"), fixture.Claim("data").Annotation(storagehelpers.AnnBindCompleted, "yes")} {
		claim := s.Claim(t, b.Class(class).Volume(data.pv.Name))
		s.awaitPV(data.pv.Name, "is the claim's", func(pv *corev1.PersistentVolume) bool {
			return pv.Spec.ClaimRef.UID == claim.UID && pv.Status.Phase == corev1.VolumeBound
		})
		s.hurryBinder()
		s.wantRebound(data)
		s.release(data.pv)
	}
}

func TestVolumeThatIsRestoredByHandLosesItsCopiedOptOut(t *testing.T) {
	t.Parallel()
	s, class, data := withEarlierVolume(t, rebindingClass("true"))
	s.Claim(t, fixture.Claim("data").Class(class).Annotation(wellknown.AnnRebind, "false"))
	empty := s.wantNewVolume()
	s.release(empty)
	s.changePV(data.pv.Name, func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.UID = "" })
	s.awaitPV(data.pv.Name, "is available", isAvailableVolume)
	s.Claim(t, fixture.Claim("data").Class(class))
	s.wantRebound(data)
	wantOutput(t, s.Event(t, "data", "VolumeNotRebound"), empty.Name+" of an earlier PVC")
	s.awaitPV(data.pv.Name, "has no opt-out", func(pv *corev1.PersistentVolume) bool {
		return !metav1.HasAnnotation(pv.ObjectMeta, wellknown.AnnRebind) && !metav1.HasAnnotation(pv.ObjectMeta, wellknown.AnnRebindCopiedFor)
	})

	s.release(data.pv)
	s.Claim(t, fixture.Claim("data").Class(class))
	s.waitForFailure("data", "choose", data.pv.Name, empty.Name)
}
