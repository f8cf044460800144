package cluster

import "testing"

func TestFeaturesMatchWhatIsServed(t *testing.T) {
	t.Parallel()
	c := Shared(t)
	for feature, path := range map[Feature]string{
		AdmissionPolicies: "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies",
		AttributesClasses: "/apis/storage.k8s.io/v1/volumeattributesclasses",
	} {
		err := c.Client().CoreV1().RESTClient().Get().AbsPath(path).Do(t.Context()).Error()
		if ignoreNotFound(err) != nil || c.Has(feature) != (err == nil) {
			t.Errorf("%s on %s: Has is %t, and the error of a list is %v", feature.Name, c.version, c.Has(feature), err)
		}
	}
}
