package e2e

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// createProtectedSource creates a claim with the finalizer of a clone's source, and its retained volume of the driver. It
// doesn't wait for the binder, which can take 15 seconds, because clone protection reads only the volume's name.
func (s *environment) createProtectedSource(name, driver string) {
	s.t.Helper()
	pvs := s.Client.CoreV1().PersistentVolumes()
	pv := cluster.Create(s.t, pvs.Create, fixture.PV(name+"-"+s.Namespace).Driver(driver).Class("static").Policy(corev1.PersistentVolumeReclaimRetain).Obj())
	s.cleanUp(func(ctx context.Context) error { return pvs.Delete(ctx, pv.Name, metav1.DeleteOptions{}) })
	s.Claim(s.t, fixture.Claim(name).Class("static").Volume(pv.Name).Finalizer(wellknown.FinalizerCloneSource))
}

// The clone's PVC is gone, so only the provisioner knows that the driver is still copying the source.
func TestSourceOutlivesTheCallForADeletedClone(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{})
	s.startInPod("--timeout=10m", "--retry-interval-max=10m", "-v=4")
	s.mustProvision("source")
	hold, release := memdriver.Block("CreateVolume")
	defer release()
	s.Driver.Add(hold)
	s.waitForCreate(volumeNameOf(s.Claim(t, fixture.Claim("clone").Class(s.defaultClass()).FromClaim("source"))))
	s.removeClaims("clone")
	s.DeleteClaim(t, "source")

	// The sidecar looks again every second, so the second line shows that the first decision has lasted.
	await.Eventually(t, "the sidecar has kept the finalizer twice", func(ctx context.Context) (bool, error) {
		kept := strings.Count(s.sidecar.Log(), "Keeping the finalizer of the source: it is being cloned")
		source, err := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Get(ctx, "source", metav1.GetOptions{})
		if err != nil || !slices.Contains(source.Finalizers, wellknown.FinalizerCloneSource) {
			t.Fatalf("the source has lost its finalizer during the call: %v, %v", source.Finalizers, err)
		}
		return kept >= 2, nil
	})
	release()
	s.Empty(t)
}

// All drivers use the same finalizer, but only the source's own sidecar knows whether a call still needs it.
func TestSourceOfAnotherDriverKeepsItsFinalizer(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{})
	s.createProtectedSource("foreign", "other."+s.Driver.Name())
	s.DeleteClaim(t, "foreign")
	own := []string{"first", "second"}
	for _, name := range own {
		s.createProtectedSource(name, s.Driver.Name())
	}
	s.onWrite(func(r *http.Request) {
		expect(t, !strings.HasSuffix(r.URL.Path, "/persistentvolumeclaims/foreign"), "no write of the other driver's source", r.Method, r.URL.Path)
	})
	s.startInPod("--cloning-protection-threads=1")
	// The first source shows that the one worker runs. The second is queued behind all that it found at its start.
	for _, name := range own {
		s.removeClaims(name)
	}
}
