package directory

import (
	"os"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func owned(f Family, host, path string) Directory {
	return Directory{Family: f, Host: host, Path: path, Known: true}
}

func used(f Family, host, path string) Directory { return Directory{Family: f, Host: host, Path: path} }

func wholeExport(path string) Directory {
	d := owned(FileServer, "nas", path)
	d.ErasesExport = true
	return d
}

func TestOfPV(t *testing.T) {
	t.Parallel()
	archiving := owned(FileServer, "nas", "a")
	archiving.Archives = true
	archiving.Confirmed = true
	for name, tc := range map[string]struct {
		handle     string
		attributes values
		want       Directory
	}{
		"NFS":                        {"nas#export#a/b#pv#", values{"server": "NAS", "share": "/export/", "subdir": "/a/b/"}, owned(FileServer, "nas", "export/a/b")},
		"SMB":                        {"nas/export#a#pv#", values{"Source": "//nas/export", "subDir": "a"}, owned(FileServer, "nas", "export/a")},
		"it archives":                {"nas##a#pv#archive", values{"server": "nas", "subDir": "a", "ondelete": "Archive"}, archiving},
		"static, all in the share":   {"by-hand", values{"server": "nas", "share": "/export/a"}, used(FileServer, "nas", "export/a")},
		"the handle lacks the path":  {"by-hand", values{"server": "nas", "share": "export", "subDir": "x"}, used(FileServer, "nas", "export/x")},
		"only a slash":               {"nas#export#/#pv", values{"server": "nas", "share": "export", "subDir": "/"}, wholeExport("export")},
		"the root of the server":     {"nas###pv", values{"server": "nas", "share": "/", "subDir": "/"}, wholeExport(".")},
		"a dot, and no field for it": {"192.0.2.1", values{"server": "nas", "share": "export", "subDir": "."}, used(FileServer, "nas", "export")},
		"CephFS":                     {"by-hand", values{"rootPath": "/volumes/a/"}, used(Other, "", "volumes/a")},
		"Azure Files":                {"group#account#data##pv#ns", values{"shareName": "${pvc.metadata.name}"}, owned(Azure, "account", "data")},
		"Azure Blob, static":         {"by-hand", values{"containername": "data", "storageAccount": "account"}, used(Azure, "account", "data")},
		"Azure, a share of its own":  {"group#account#pv###ns", nil, used(Azure, "account", "pv")},
		"only a server":              {"vol-1", values{"server": "nas"}, Directory{}},
		"only a share":               {"vol-1", values{"share": "true"}, Directory{}},
		"subDir without a server":    {"fs#parent#pv", values{"subDir": "parent"}, used(Azure, "parent", "pv")},
		"an access point, unlabeled": {"fs-1::fsap-1", nil, Directory{}},
		"a disk":                     {"vol-1", values{"type": "ssd"}, Directory{}},
	} {
		pv := fixture.PV("pv").Handle(tc.handle).Obj()
		pv.Spec.CSI.VolumeAttributes = tc.attributes
		if got := OfPV(pv); got != tc.want {
			t.Errorf("%s: got %#v, want %#v", name, got, tc.want)
		}
	}
}

func TestWhichPVsAreHandWritten(t *testing.T) {
	t.Parallel()
	const uid = "0b1c2d3e-4f50-4172-8394-a5b6c7d8e9f0"
	claim := fixture.Claim("data").UID(uid).Obj()
	for name, tc := range map[string]struct {
		pv              *fixture.PVBuilder
		wantHandWritten bool
	}{
		"named after its PVC":       {fixture.PV("pvc-" + uid).BoundTo(claim), false},
		"with a shortened name":     {fixture.PV("pvc-0b1c2d3e").BoundTo(claim), false},
		"moved to another PVC":      {fixture.PV("pvc-" + uid).ProvisionedBy("driver"), false},
		"a UUID and no annotation":  {fixture.PV("pvc-" + uid), true},
		"an annotation and no UUID": {fixture.PV("static").ProvisionedBy("driver"), true},
		"more after the UUID":       {fixture.PV("pvc-" + uid + "-staging1").ProvisionedBy("driver"), true},
	} {
		pv := tc.pv.Handle("group#account#share").Obj()
		if got := IsHandWritten(pv); got != tc.wantHandWritten {
			t.Errorf("%s: is hand-written: %t", name, got)
		}
		// The path of an ordinary volume would only cost memory.
		if hasPath := OfPV(pv).Path != ""; hasPath != (pv.Spec.ClaimRef == nil) {
			t.Errorf("%s: has the path in its handle: %t", name, hasPath)
		}
	}
}

func ofClaim(parameters values) values {
	parameters[wellknown.ParamClaimName], parameters[wellknown.ParamClaimNamespace] = "data", "ns"
	return parameters
}

func accessPoints() values {
	return ofClaim(values{
		"fileSystemId": "fs-1", "basePath": "/base/", "subPathPattern": "${.PVC.namespace}/${.PVC.name}", "ensureUniqueDirectory": "false",
	})
}

func TestOfRequest(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		parameters values
		want       Directory
		by         string
	}{
		"by claim":            {ofClaim(values{"server": "nas", "share": "/e", "subDir": "${pvc.metadata.namespace}/${pvc.metadata.name}"}), owned(FileServer, "nas", "e/ns/data"), "subDir"},
		"without metadata":    {values{"server": "nas", "subdir": "${pvc.metadata.name}"}, owned(FileServer, "nas", "${pvc.metadata.name}"), "subDir"},
		"a whole export":      {values{"server": "nas", "share": "/", "subDir": "/"}, wholeExport("."), "subDir"},
		"a fixed share":       {values{"shareName": "common"}, owned(Azure, "", "common"), "shareName"},
		"a container":         {ofClaim(values{"containerName": "${pvc.metadata.name}", "storageAccount": "a"}), owned(Azure, "a", "data"), "containerName"},
		"an access point":     {accessPoints(), owned(AccessPoint, "fs-1", "base/ns/data"), "subPathPattern"},
		"only a parent":       {parameters: ofClaim(values{"subDir": "${pvc.metadata.namespace}"})},
		"by claim, no server": {ofClaim(values{"subDir": "${pvc.metadata.name}"}), owned(FileServer, "", "data"), "subDir"},
		"with a suffix":       {parameters: ofClaim(values{"subPathPattern": "${.PVC.name}"})},
		"by volume":           {parameters: ofClaim(values{"server": "nas", "subDir": "${pvc.metadata.name}-${pv.metadata.name}"})},
		"outside the table":   {parameters: ofClaim(values{"pathPattern": "${.PVC.name}", "folderName": "x", "tags": "${pvc.metadata.name}"})},
	} {
		if got, by := OfRequest(tc.parameters), ReusedBy(tc.parameters); got != tc.want || by != tc.by {
			t.Errorf("%s: got %#v by %q, want %#v by %q", name, got, by, tc.want, tc.by)
		}
	}
}

// The annotation is a stored format: each release must read the golden file.
func TestAnnotation(t *testing.T) {
	t.Parallel()
	golden, err := os.ReadFile("testdata/annotation.golden")
	if err != nil {
		t.Fatal(err)
	}
	key, value, _ := strings.Cut(strings.TrimSpace(string(golden)), ": ")
	if got := Annotation(accessPoints()); key != wellknown.AnnDirectory || got != value {
		t.Errorf("%s is written as %q, want %s", wellknown.AnnDirectory, got, golden)
	}
	if got := OfPV(fixture.PV("pv").Annotation(key, value).Obj()); got != OfRequest(accessPoints()) {
		t.Errorf("it is read as %#v", got)
	}
	if got := Annotation(values{"server": "nas", "subDir": "a"}); got != "" {
		t.Errorf("a volume of NFS gets %q", got)
	}
}

func TestWhatADeletionErases(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		deleted, other    Directory
		mayErase, certain bool
	}{
		"one directory":        {owned(FileServer, "a", "x"), used(FileServer, "a", "x"), true, true},
		"it only uses it":      {used(FileServer, "a", "x"), owned(FileServer, "a", "x"), false, false},
		"another server":       {owned(FileServer, "a", "x"), owned(FileServer, "b", "x"), true, false},
		"a nested directory":   {owned(FileServer, "a", "x"), owned(FileServer, "a", "x/y"), false, false},
		"another account":      {owned(Azure, "a", "x"), owned(Azure, "b", "x"), false, false},
		"any account":          {owned(Azure, "a", "x"), owned(Azure, "", "x"), true, true},
		"another family":       {owned(Azure, "a", "x"), owned(FileServer, "a", "x"), false, false},
		"two access points":    {owned(AccessPoint, "a", "x"), owned(AccessPoint, "a", "x"), true, false},
		"another file system":  {owned(AccessPoint, "a", "x"), owned(AccessPoint, "b", "x"), false, false},
		"two ordinary volumes": {},
	} {
		if may, certain := tc.deleted.MayErase(tc.other), tc.deleted.Erases(tc.other); may != tc.mayErase || certain != tc.certain {
			t.Errorf("%s: may erase %t, erases %t", name, may, certain)
		}
	}
}

func TestWhichAzureVolumesHaveOneShare(t *testing.T) {
	t.Parallel()
	share := func(account, tenant string) *corev1.PersistentVolume {
		pv := fixture.PV("pv").Handle("group#"+account+"#data").DeletionSecret(tenant, "keys").Obj()
		pv.Spec.CSI.VolumeAttributes = values{"shareName": "data"}
		return pv
	}
	inTree := func(secret string) *corev1.PersistentVolume {
		pv := fixture.PV("pv").Obj()
		pv.Spec.CSI, pv.Spec.AzureFile = nil, &corev1.AzureFilePersistentVolumeSource{SecretName: secret, ShareName: "data"}
		return pv
	}
	const ofAccountA, ofAccountB = "azure-storage-account-a-secret", "azure-storage-account-b-secret"
	for name, tc := range map[string]struct {
		deleted, other    *corev1.PersistentVolume
		mayErase, certain bool
	}{
		"one Secret":                  {share("", "x"), share("", "x"), true, true},
		"two Secrets":                 {share("", "x"), share("", "y"), true, false},
		"the other names its account": {share("", "x"), share("a", "y"), true, true},
		"in-tree":                     {inTree(ofAccountA), inTree(ofAccountA), true, true},
		"in-tree and CSI":             {inTree(ofAccountA), share("a", "x"), true, true},
		"in-tree, two accounts":       {inTree(ofAccountA), inTree(ofAccountB), false, false},
		"in-tree, an unknown account": {inTree(ofAccountA), inTree("by-hand"), true, true},
	} {
		deleted, other := OfPV(tc.deleted), OfPV(tc.other)
		if deleted.MayErase(other) != tc.mayErase || deleted.Erases(other) != tc.certain {
			t.Errorf("%s: may erase %t, erases %t", name, deleted.MayErase(other), deleted.Erases(other))
		}
	}
}
