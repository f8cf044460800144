package e2e

import (
	"context"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/cluster"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/sidecar"
)

const nameTemplate = "--volume-name-template=K8s_${pvc.name}.${pvc.namespace}"

// The process is killed during the calls for two claims, one of which is then deleted. The next has other flags.
func TestVolumesKeepTheirNamesWhenTheTemplateChanges(t *testing.T) {
	t.Parallel()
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
	sidecar.Start(t, o).Says(t, "PersistentVolume "+saved.Name+" exists", sidecar.Patience)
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
