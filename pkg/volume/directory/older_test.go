package directory

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// boundPV returns a PersistentVolume, which counts as provisioned if its name is "pvc-uid".
func boundPV(name, handle string, attributes values) *corev1.PersistentVolume {
	pv := fixture.PV(name).Handle(handle).BoundTo(fixture.Claim("data").UID("uid").Obj()).Obj()
	pv.Spec.CSI.VolumeAttributes = attributes
	return pv
}

func TestPathsAndNamedVolumesOfPVs(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		pv   *corev1.PersistentVolume
		want Directory
	}{
		"SeaweedFS":                 {boundPV("pvc-uid", "/a/b", values{"path": "/a/b/"}), owned(Filer, "", "a/b")},
		"SeaweedFS, static":         {boundPV("static", "by-hand", values{"path": "/a/b"}), used(Filer, "", "a/b")},
		"another driver's parent":   {boundPV("pvc-uid", "/a/pvc-uid", values{"path": "/a"}), Directory{}},
		"another driver's own path": {boundPV("pvc-uid", "pvc-uid", values{"path": "/a/pvc-uid"}), Directory{}},
		"CubeFS":                    {boundPV("pvc-uid", "pvc-uid", values{"volName": "a", "masterAddr": "m:1"}), owned(NamedVolume, "m:1", "a")},
		"another driver's volName":  {boundPV("pvc-uid", "pvc-uid", values{"volName": "a"}), Directory{}},
	} {
		if got := OfPV(tc.pv); got != tc.want {
			t.Errorf("%s: got %#v, want %#v", name, got, tc.want)
		}
	}
}

func TestPathsAndNamedVolumesOfRequests(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		parameters values
		want       Directory
	}{
		"CubeFS":                   {values{"volName": "ab", "masterAddr": "m:1"}, owned(NamedVolume, "m:1", "ab")},
		"CubeFS, a new volume":     {values{"masterAddr": "m:1"}, Directory{}},
		"another driver's volName": {values{"volName": "ab"}, Directory{}},
		"a path may be a parent":   {values{"path": "/a"}, Directory{}},
	} {
		if got := OfRequest(ofClaim(tc.parameters)); got != tc.want {
			t.Errorf("%s: got %#v, want %#v", name, got, tc.want)
		}
	}
}

func TestOtherMasterAddressesMayBeTheSameCluster(t *testing.T) {
	t.Parallel()
	if !owned(NamedVolume, "a:1,b:1", "x").MayErase(owned(NamedVolume, "b:1", "x")) {
		t.Error("the volumes count as unrelated")
	}
}

func TestFixesHandle(t *testing.T) {
	t.Parallel()
	parameters := ofClaim(values{"path": "/old/files", "bucket": "common", "prefix": "team", "replicas": "3"})
	for handle, want := range map[string]bool{
		"/old/files":      true,
		"common/team":     true,
		"common/data":     false,
		"common/team-dat": false,
		"other/team":      false,
		"ns/data":         false,
		"3":               false,
	} {
		if got := FixesHandle(parameters, handle); got != want {
			t.Errorf("%s: got %t, want %t", handle, got, want)
		}
	}
}
