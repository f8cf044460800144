package e2e

import (
	"context"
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
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

const nameTemplate = "--volume-name-template=K8s_${pvc.name}.${pvc.namespace}"

// The process is killed during the calls for two claims, one of which is then deleted. The next has other flags.
func TestVolumesKeepTheirNamesWhenTheTemplateChanges(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "several restarts")
	s := &environment{World: newWorld(t), t: t}
	class := s.Class(t, fixture.Class("c"))
	rule, release := memdriver.Block("CreateVolume")
	s.Driver.Add(rule)
	defer release()
	first := sidecar.Start(t, s.Options(nameTemplate, "--volume-name-max-length=46", "--timeout=1m"))
	want := "k8s-data-" + string(s.Claim(t, fixture.Claim("data").Class(class)).UID)
	s.waitForCreate(want)
	s.waitForCreate("k8s-orpha-" + string(s.Claim(t, fixture.Claim("orphan").Class(class)).UID))
	first.Kill()
	release()
	if err := s.Driver.WaitVolumes(t.Context(), 2); err != nil {
		t.Fatal(err)
	}
	s.DeleteClaim(t, "orphan")

	second := s.Options("--volume-name-template=${pvc.namespace}-${pvc.name}")
	later := s.Claim(t, fixture.Claim("later").Class(class))
	wantLater := s.Namespace + "-later-" + string(later.UID)
	s.waitForAnnotation("later", wellknown.AnnStorageProvisioner, true)
	if e := s.explain(second, "--csi-address="+second.Socket, s.Namespace+"/later"); !strings.Contains(e.text, wantLater) {
		t.Errorf("explain does not show %s: %s", wantLater, e.text)
	}
	sidecar.Start(t, second)
	for claim, name := range map[string]string{"data": want, "later": wantLater} {
		if _, pv := s.Bound(t, claim); pv.Name != name {
			t.Errorf("claim %s has PersistentVolume %s, want %s", claim, pv.Name, name)
		}
		s.DeleteClaim(t, claim)
	}
	s.Empty(t)
	if names := createdNames(s.World); len(names) != 3 {
		t.Errorf("CreateVolume was called for %v, want one name for each claim", names)
	}
}

// createdNames returns the names that CreateVolume was called for, each once.
func createdNames(w *sidecar.World) []string {
	var names []string
	for _, call := range w.Driver.Calls("CreateVolume") {
		names = append(names, call.Key)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// An earlier process has saved the PersistentVolume, and the claim is not bound yet: here because it is too small.
func TestSavedPVIsFoundAfterTheTemplateChanged(t *testing.T) {
	t.Parallel()
	s := &environment{World: newWorld(t), t: t}
	class := s.Class(t, fixture.Class("c"))
	claim := s.Claim(t, fixture.Claim("data").Class(class).Size("2Gi"))
	s.waitForAnnotation("data", wellknown.AnnStorageProvisioner, true)
	pvs := s.Client.CoreV1().PersistentVolumes()
	saved := cluster.Create(t, pvs.Create,
		fixture.PV("pvc-"+string(claim.UID)).ProvisionedBy(s.Driver.Name()).Class(class).Size("1Gi").BoundTo(claim).Obj())
	s.cleanUp(func(ctx context.Context) error { return pvs.Delete(ctx, saved.Name, metav1.DeleteOptions{}) })

	o := s.Options(nameTemplate, "--v=4")
	sidecar.Start(t, o).Says(t, "PersistentVolume "+saved.Name+" exists", await.Patience)
	if e := s.explain(o, "--csi-address="+o.Socket, s.Namespace+"/data"); !strings.Contains(e.text, saved.Name) {
		t.Errorf("explain does not show %s: %s", saved.Name, e.text)
	}
	if err := cluster.Modify(t.Context(), saved.Name, pvs.Get, pvs.Update, func(pv *corev1.PersistentVolume) {
		pv.Spec.Capacity = claim.Spec.Resources.Requests
	}); err != nil {
		t.Fatal(err)
	}
	if _, pv := s.Bound(t, "data"); pv.Name != saved.Name || len(createdNames(s.World)) > 0 {
		t.Errorf("the claim has %s, and CreateVolume was called for %v", pv.Name, createdNames(s.World))
	}
}

// The driver keeps only the first characters of a name, which the template makes the same for all claims.
func TestClaimsDoNotShareAVolumeWhenTheDriverCutsNames(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{NameLength: 20})
	class := s.Class(t, fixture.Class("c"))
	names := []string{"database-0", "database-1", "database-2"}
	for _, name := range names {
		s.Claim(t, fixture.Claim(name).Class(class))
	}
	s.startInPod("--volume-name-template=${pvc.namespace}-${pvc.name}")

	var bound, refused []string
	await.Eventually(t, "each claim is bound, or has a Warning that names the flag", func(ctx context.Context) (bool, error) {
		bound, refused = nil, nil
		for _, name := range names {
			claim, err := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Get(ctx, name, metav1.GetOptions{})
			switch {
			case err != nil:
				return false, err
			case claim.Status.Phase == corev1.ClaimBound:
				bound = append(bound, name)
			case slices.ContainsFunc(eventObjects(t, s.World, s.Namespace, name), func(event corev1.Event) bool {
				return event.Type == corev1.EventTypeWarning && strings.Contains(event.Message, "--volume-name-template")
			}):
				refused = append(refused, name)
			}
		}
		return len(bound) > 0 && len(bound)+len(refused) == len(names), nil
	})
	if len(bound) != 1 {
		t.Fatalf("the claims %v are bound to the volumes %v, want one claim", bound, s.Driver.Volumes())
	}
	first := s.fill(bound[0], 1)
	s.removeClaims(refused[0])
	s.passBy()
	s.awaitOnlyPVs(first)

	s.DeleteClaim(t, bound[0])
	_, pv := s.Bound(t, refused[1])
	s.awaitOnlyPVs(userData{pv: pv})
	if files, err := s.Driver.Files(pv.Spec.CSI.VolumeHandle); err != nil || len(files) > 0 {
		t.Errorf("the next claim has the files %v (%v), want an empty volume", files, err)
	}
}
