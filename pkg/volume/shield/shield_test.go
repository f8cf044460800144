package shield

import (
	"encoding/json"
	"maps"
	"os"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

const (
	driver = "driver.example.com"
	inTree = "kubernetes.io/aws-ebs"
	retain = corev1.PersistentVolumeReclaimRetain
)

func static() *fixture.PVBuilder {
	return fixture.PV("pv").UID("pv-uid").Driver(driver).Policy(corev1.PersistentVolumeReclaimDelete).
		Phase(corev1.VolumeReleased).BoundTo(fixture.Claim("data").UID("claim-uid").Obj())
}

func provisioned() *fixture.PVBuilder { return static().Annotation(wellknown.AnnProvisionedBy, driver) }

func migrated(source corev1.PersistentVolumeSource) *corev1.PersistentVolume {
	pv := static().Annotation(wellknown.AnnProvisionedBy, inTree).Annotation(wellknown.AnnMigratedTo, driver).Obj()
	pv.Spec.PersistentVolumeSource = source
	return pv
}

var onEBS = corev1.PersistentVolumeSource{AWSElasticBlockStore: &corev1.AWSElasticBlockStoreVolumeSource{}}

func shielded(b *fixture.PVBuilder) *corev1.PersistentVolume {
	return AddWithProof(b.Obj()).AppliedTo(b.Obj())
}

func TestShieldIsStoredAsRecorded(t *testing.T) {
	t.Parallel()
	for file, pv := range map[string]*corev1.PersistentVolume{
		"testdata/v1-shield.json":         provisioned().Obj(),
		"testdata/v1-shield-static.json":  static().Obj(),
		"testdata/v1-shield-in-tree.json": migrated(onEBS),
	} {
		written, err := json.Marshal(AddWithProof(pv))
		if err != nil {
			t.Fatal(err)
		}
		golden.Compare(t, file, string(written)+"\n")

		var stored Change
		text, err := os.ReadFile(file)
		if err != nil || json.Unmarshal(text, &stored) != nil {
			t.Fatalf("%s is unreadable: %v", file, err)
		}
		read := stored.AppliedTo(pv)
		name, found := LookupProvisioner(read)
		if wantName, wantFound := LookupProvisioner(pv); !Has(read) || !HasProof(read) || name != wantName || found != wantFound {
			t.Errorf("%s is read as shield %v, proof %v, provisioner %q, %v", file, Has(read), HasProof(read), name, found)
		}
	}
}

// The plugin recognizes the sidecar's writes by this name, also those of an earlier release.
func TestFieldManagerIsStoredAsRecorded(t *testing.T) {
	t.Parallel()
	golden.Compare(t, "testdata/v1-manager.json", `{"manager":"`+FieldManager+`"}`+"\n")
}

func TestRemoveRestoresTheAnnotations(t *testing.T) {
	t.Parallel()
	for name, b := range map[string]*fixture.PVBuilder{
		"provisioned":       provisioned(),
		"static":            static(),
		"bound with Retain": provisioned().Policy(retain).Phase(corev1.VolumeBound),
	} {
		pv := shielded(b)
		if got := Remove(pv).AppliedTo(pv); !maps.Equal(got.Annotations, b.Obj().Annotations) {
			t.Errorf("%s: the annotations are %v", name, got.Annotations)
		}
	}

	retained := shielded(provisioned().Policy(retain))
	if got := Remove(retained).AppliedTo(retained); Has(got) || !HasProof(got) {
		t.Errorf("a released volume with Retain has %v, want only the proof", got.Annotations)
	}
	if change := Remove(provisioned().Obj()); change != nil {
		t.Errorf("a PV without a shield gets %v", change)
	}
}

func TestProofCountsOnlyForItsPVAndPVC(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*corev1.PersistentVolume){
		"a copy of the PV": func(pv *corev1.PersistentVolume) { pv.UID = "other" },
		"another PVC":      func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.UID = "other" },
		"no claimRef":      func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef = nil },
		"a later shield":   func(pv *corev1.PersistentVolume) { *pv = *Add(pv).AppliedTo(pv) },
	} {
		pv := shielded(provisioned())
		if change(pv); HasProof(pv) {
			t.Errorf("the proof counts for %s", name)
		}
	}
}

func TestFits(t *testing.T) {
	t.Parallel()
	without := func(key string) *corev1.PersistentVolume { return Change{key: nil}.AppliedTo(migrated(onEBS)) }
	vSphere := corev1.PersistentVolumeSource{VsphereVolume: &corev1.VsphereVirtualDiskVolumeSource{}} //nolint:staticcheck // Users still have it.
	for name, tc := range map[string]struct {
		pv   *corev1.PersistentVolume
		want bool
	}{
		"static":              {static().Obj(), true},
		"in-tree":             {migrated(onEBS), true},
		"vSphere":             {migrated(vSphere), false},
		"not migrated":        {without(wellknown.AnnMigratedTo), false},
		"in-tree, and static": {without(wellknown.AnnProvisionedBy), false},
	} {
		if got := Fits(tc.pv); got != tc.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestShieldIsStaleOnceNothingWouldDeleteTheVolume(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		pv   *fixture.PVBuilder
		want bool
	}{
		"released":               {provisioned(), false},
		"failed":                 {provisioned().Phase(corev1.VolumeFailed), false},
		"terminating":            {provisioned().Terminating(), false},
		"reserved, a moment ago": {provisioned().BoundTo(fixture.Claim("data").UID("").Obj()), false},
		"available":              {provisioned().Phase(corev1.VolumeAvailable), true},
		"bound":                  {provisioned().Phase(corev1.VolumeBound), true},
		"retained":               {provisioned().Policy(retain), true},
	} {
		if got := IsStale(shielded(tc.pv)); got != tc.want || IsStale(tc.pv.Obj()) {
			t.Errorf("%s: got %v, and %v without a shield", name, got, IsStale(tc.pv.Obj()))
		}
	}
}
