package provisioning

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const inTreeName = "kubernetes.io/legacy"

func TestOurs(t *testing.T) {
	t.Parallel()
	const (
		ga, beta, migrated = wellknown.AnnStorageProvisioner, wellknown.AnnBetaStorageProvisioner, wellknown.AnnMigratedTo
	)
	for name, tc := range map[string]struct {
		annotations      map[string]string
		want, wantInTree bool // without and with an in-tree name
	}{
		"the annotation names the driver":                                 {map[string]string{ga: driverName}, true, true},
		"only the beta annotation":                                        {map[string]string{beta: driverName}, true, true},
		"another name, and the driver in the beta annotation":             {map[string]string{ga: "other", beta: driverName}, false, false},
		"an empty annotation, and the driver in the beta annotation":      {map[string]string{ga: "", beta: driverName}, false, false},
		"the in-tree name, migrated to the driver":                        {map[string]string{ga: inTreeName, migrated: driverName}, false, true},
		"the in-tree name in the beta annotation, migrated to the driver": {map[string]string{beta: inTreeName, migrated: driverName}, false, true},
		"the in-tree name, not migrated":                                  {map[string]string{ga: inTreeName}, false, false},
		"the in-tree name, migrated to another driver":                    {map[string]string{ga: inTreeName, migrated: "other"}, false, false},
		"another name, migrated to the driver":                            {map[string]string{ga: "other", migrated: driverName}, false, false},
		"no provisioner, migrated to the driver":                          {map[string]string{migrated: driverName}, false, false},
		"the driver's name, migrated to another":                          {map[string]string{ga: driverName, migrated: "other"}, true, true},
		"no annotations":                                                  {nil, false, false},
		"an empty annotation, migrated to the driver":                     {map[string]string{ga: "", migrated: driverName}, false, false},
		"a name with the driver's as its prefix":                          {map[string]string{ga: driverName + ".other"}, false, false},
		"the name in another case":                                        {map[string]string{ga: "DRIVER.example.com"}, false, false},
		"with a selected node":                                            {map[string]string{ga: driverName, wellknown.AnnSelectedNode: "n"}, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := fixture.Claim("c")
			for key, value := range tc.annotations {
				b.Annotation(key, value)
			}
			if got := (Settings{Driver: driverName}).Ours(b.Obj()); got != tc.want {
				t.Errorf("without an in-tree name: %v, want %v", got, tc.want)
			}
			if got := (Settings{Driver: driverName, InTree: inTreeName}).Ours(b.Obj()); got != tc.wantInTree {
				t.Errorf("with an in-tree name: %v, want %v", got, tc.wantInTree)
			}
		})
	}
}

func TestNeed(t *testing.T) {
	t.Parallel()
	claim := func() *fixture.ClaimBuilder { return fixture.Claim("c").UID("u").Class("fast").For(driverName) }
	class := func() *fixture.ClassBuilder { return fixture.Class("fast").Provisioner(driverName) }
	existing := func(uid string) *corev1.PersistentVolume {
		return fixture.PV("pvc-u").ProvisionedBy(driverName).BoundTo(fixture.Claim("c").UID(uid).Obj()).Obj()
	}
	for name, tc := range map[string]struct {
		claim    *fixture.ClaimBuilder
		class    *storagev1.StorageClass
		existing *corev1.PersistentVolume
		want     Need
	}{
		"needs a volume":                      {claim(), class().Obj(), nil, NewVolume},
		"bound":                               {claim().Bound("pv"), class().Obj(), nil, NoVolume},
		"bound, and the class does not exist": {claim().Bound("pv"), nil, nil, NoVolume},
		"another provisioner":                 {fixture.Claim("c").For("other"), class().Obj(), nil, NoVolume},
		"another provisioner, and the class does not exist": {fixture.Claim("c").For("other"), nil, nil, NoVolume},
		"being deleted":                                             {claim().Terminating(), class().Obj(), nil, NoVolume},
		"the class does not exist":                                  {claim(), nil, nil, MissingClass},
		"no selected node":                                          {claim(), class().WaitForFirstConsumer().Obj(), nil, NoVolume},
		"an empty selected node":                                    {claim().SelectedNode(""), class().WaitForFirstConsumer().Obj(), nil, NoVolume},
		"a selected node":                                           {claim().SelectedNode("n"), class().WaitForFirstConsumer().Obj(), nil, NewVolume},
		"a selected node in the alpha annotation":                   {claim().Annotation(wellknown.AnnAlphaSelectedNode, "n"), class().WaitForFirstConsumer().Obj(), nil, NoVolume},
		"a class without a binding mode":                            {claim(), &storagev1.StorageClass{Provisioner: driverName}, nil, NewVolume},
		"the PersistentVolume exists":                               {claim(), class().Obj(), existing("u"), NoVolumeFailed},
		"a PersistentVolume of another claim has the name":          {claim(), class().Obj(), existing("another"), NewVolume},
		"the class names another provisioner":                       {claim(), class().Provisioner("other").Obj(), nil, NoVolumeFailed},
		"no selected node, and the class names another provisioner": {claim(), class().WaitForFirstConsumer().Provisioner("other").Obj(), nil, NoVolume},
		"the class names the in-tree plugin":                        {claim(), class().Provisioner(inTreeName).Obj(), nil, NewVolume},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got := Settings{Driver: driverName, InTree: inTreeName}.Need(Candidate{tc.claim.Obj(), tc.class, tc.existing})
			if got.Need != tc.want {
				t.Errorf("%+v, want %d", got, tc.want)
			}
			if (got.Cause == "") != (got.Need == NewVolume) || (got.Passed == len(NeedChecks())) != (got.Need == NewVolume) {
				t.Errorf("cause and number of passed checks do not match: %+v", got)
			}
		})
	}
}
