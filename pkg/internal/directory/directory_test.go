package directory

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
)

type values = map[string]string

func TestOfPV(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		handle     string
		attributes values
		want       Directory
	}{
		"NFS":                       {"nas#export#a/b#pv#", values{"server": "nas", "share": "/export/", "subdir": "/a/b/"}, Directory{"nas/export/a/b", true}},
		"SMB":                       {"nas/export#a#pv#", values{"Source": "//nas/export", "subDir": "a"}, Directory{"nas/export/a", true}},
		"static, all in the share":  {"by-hand", values{"server": "nas", "share": "/export/a"}, Directory{"nas/export/a", false}},
		"the handle lacks the path": {"by-hand", values{"server": "nas", "share": "export", "subDir": "x"}, Directory{"nas/export/x", false}},
		"only a slash":              {"nas#export#/#pv", values{"server": "nas", "share": "export", "subDir": "/"}, Directory{"nas/export", false}},
		"a disk":                    {"vol-1", values{"type": "ssd"}, Directory{}},
	} {
		pv := fixture.PV("pv").Handle(tc.handle).Obj()
		pv.Spec.CSI.VolumeAttributes = tc.attributes
		if got := OfPV(pv); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}
	}
}

func TestOfRequest(t *testing.T) {
	t.Parallel()
	const subDir = "${pvc.metadata.namespace}/${pvc.metadata.name}"
	for name, tc := range map[string]struct {
		parameters values
		want       Directory
	}{
		"fixed": {values{"server": "nas", "share": "/export", "subDir": "a"}, Directory{"nas/export/a", true}},
		"filled in": {
			values{"source": "//nas/export", "subDir": subDir, wellknown.ParamClaimName: "data", wellknown.ParamClaimNamespace: "ns"},
			Directory{"nas/export/ns/data", true},
		},
		"the request lacks the names": {values{"server": "nas", "subDir": subDir}, Directory{"nas/" + subDir, false}},
		"the driver chooses":          {values{"server": "nas", "share": "export"}, Directory{"nas/export", false}},
		"a disk":                      {values{"type": "ssd"}, Directory{}},
	} {
		if got := OfRequest(tc.parameters); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}
	}
}

func TestSameAndDiffers(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		a, b          Directory
		same, differs bool
	}{
		{Directory{"a", true}, Directory{"a", true}, true, false},
		{Directory{"a", true}, Directory{"a", false}, true, false},
		{Directory{"a", false}, Directory{"a", false}, false, false},
		{Directory{"a", true}, Directory{"b", true}, false, true},
		{Directory{"a", true}, Directory{"b", false}, false, false},
		{Directory{}, Directory{}, false, false},
	} {
		for _, pair := range [][2]Directory{{tc.a, tc.b}, {tc.b, tc.a}} {
			if same, differs := pair[0].Same(pair[1]), pair[0].Differs(pair[1]); same != tc.same || differs != tc.differs {
				t.Errorf("%+v: same %t, differs %t", pair, same, differs)
			}
		}
	}
}

func TestReusedBy(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		parameters values
		want       string
	}{
		{values{"subDir": "fixed"}, "subDir"},
		{values{"SUBDIR": "${pvc.metadata.namespace}"}, "subDir"},
		{values{"subDir": "${pvc.metadata.name}/${pv.metadata.name}"}, ""},
		{values{"subDir": "${pvc.metadata.uid}"}, ""},
		{values{"subDir": ""}, ""},
		{values{"shareName": "${pvc.metadata.name}"}, "shareName"},
		{values{"shareName": "fixed"}, ""},
		{values{"folderName": "${pvc.metadata.name}"}, "folderName"},
		{values{"containerName": "${pvc.metadata.name}"}, "containerName"},
		{values{"pathPattern": "${.pvc.namespace}-${.pvc.name}"}, "pathPattern"},
		{values{"subPathPattern": "${.PVC.name}", "ensureUniqueDirectory": "false"}, "subPathPattern"},
		{values{"subPathPattern": "${.PVC.name}"}, ""},
		{values{"tagSpecification_1": "claim={{ .PVCName }}"}, ""},
	} {
		if got := ReusedBy(tc.parameters); got != tc.want {
			t.Errorf("%v: got %q, want %q", tc.parameters, got, tc.want)
		}
	}
}

func TestClassesThatFollowTheClaimName(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		key, value string
		want       bool
	}{
		{"subDir", "${pvc.metadata.namespace}/${pvc.metadata.name}", true},
		{"path", "${.PVC.namespace}-${.PVC.name}", true},
		{"subPathPattern", "{{ .PVCName }}", true},
		{"template", `{{ parameters.[csi.storage.k8s.io/pvc/name] }}`, true},
		{"subDir", "${pvc.metadata.name}/${pv.metadata.name}", false},
		{"subDir", "{{ .PVCName }}-{{ .PVName }}", false},
		{"subDir", "${pvc.name}-${pvc.metadata.uid}", false},
		{"subDir", "${pvc.metadata.namespace}", false},
		{"subDir", "pvc.name", false},
		{wellknown.ParamNodeStageSecretName, "${pvc.name}", false},
		{wellknown.DeprecatedParamNodeStageSecretName, "${pvc.name}", false},
	} {
		class := fixture.Class("c").Obj()
		class.Parameters = values{tc.key: tc.value}
		if got := MayFollowClaimName(class); got != tc.want {
			t.Errorf("%s: %s: got %t", tc.key, tc.value, got)
		}
	}
}

func TestYoungerClassCountsAsGone(t *testing.T) {
	t.Parallel()
	pv, class := fixture.PV("pv").Obj(), fixture.Class("c").Obj()
	pv.CreationTimestamp = metav1.Unix(100, 0)
	for age, wantGone := range map[time.Duration]bool{-time.Second: false, 0: false, time.Second: true} {
		class.CreationTimestamp = metav1.NewTime(pv.CreationTimestamp.Add(age))
		if gone := ClassOf(pv, class) == nil; gone != wantGone {
			t.Errorf("a class that is created %s after the PersistentVolume: gone %t", age, gone)
		}
	}
}
