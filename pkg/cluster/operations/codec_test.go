package operations

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

// newestGolden has every field. A new field needs a new file, such as testdata/v1-FIELD.json.
const newestGolden = "testdata/v1.json"

const leaseUID = "5b0c1d5e-0000-4000-8000-000000000001"

// full returns an operation with all fields set.
func full() Operation {
	ref := func(name string) *corev1.SecretReference {
		return &corev1.SecretReference{Namespace: "storage", Name: name}
	}
	zone := &csi.Topology{Segments: map[string]string{"topology.example.com/zone": "a", "topology.example.com/rack": "7"}}
	return Operation{
		Driver: testDriver, Node: "node-1",
		Claim:      Object{Namespace: "team", Name: "data", UID: "claim-uid"},
		Class:      Object{Name: "fast", UID: "class-uid"},
		VolumeName: "pvc-claim-uid",
		Request: &csi.CreateVolumeRequest{
			Name: "pvc-claim-uid", CapacityRange: &csi.CapacityRange{RequiredBytes: 1 << 40},
			VolumeCapabilities: []*csi.VolumeCapability{{
				AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: "xfs", MountFlags: []string{"noatime"}}},
				AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER},
			}},
			Parameters: map[string]string{"tier": "gold", "text": "<ä & \"b\">"},
			VolumeContentSource: &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{
				Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: "snap-1"},
			}},
			AccessibilityRequirements: &csi.TopologyRequirement{Requisite: []*csi.Topology{zone}, Preferred: []*csi.Topology{zone}},
			MutableParameters:         map[string]string{"iops": "9000"},
		},
		Secrets: volume.SecretRefs{
			Provisioner: ref("provisioner"), ControllerPublish: ref("publish"), NodeStage: ref("stage"), NodePublish: ref("node-publish"),
			ControllerExpand: ref("expand"), NodeExpand: ref("node-expand"), ControllerModify: ref("modify"),
		},
		Source:       Source{Group: "snapshot.storage.k8s.io", Kind: "VolumeSnapshot", Namespace: "team", Name: "monday", UID: "source-uid"},
		SelectedNode: "node-1", Reschedulable: true,
		PersistentVolume: PersistentVolume{
			Provisioner: "example.com/in-tree", Identity: "1-2-csi.example.com", Translated: true, PublishReadonly: true,
			AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, VolumeMode: new(corev1.PersistentVolumeFilesystem),
			FSType: "xfs", ReclaimPolicy: new(corev1.PersistentVolumeReclaimDelete), MountOptions: []string{"noatime"}, VACName: "quick",
			Labels: map[string]string{"team": "a"}, Annotations: map[string]string{"note": "b"},
		},
	}
}

func mustEncode(t *testing.T, op Operation) string {
	t.Helper()
	text, err := Encode(op, leaseUID)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func wantOperation(t *testing.T, got, want Operation) {
	t.Helper()
	if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
		t.Errorf("operation (-want +got):\n%s", diff)
	}
}

// unsetFields returns the paths of the fields that are zero in a struct, and in the structs of this project that it contains.
func unsetFields(sample any) (paths []string) {
	for field, value := range reflect.ValueOf(sample).Fields() {
		switch {
		case value.IsZero():
			paths = append(paths, field.Name)
		case value.Kind() == reflect.Struct && strings.Contains(field.Type.PkgPath(), "external-provisioner"):
			for _, inner := range unsetFields(value.Interface()) {
				paths = append(paths, field.Name+"."+inner)
			}
		}
	}
	return paths
}

// A field that is added to a plan or an operation must survive a restart, or be listed here with a reason.
func TestGoldenSampleFillsEveryField(t *testing.T) {
	want := []string{
		"Class.Namespace",                    // A StorageClass has none.
		"TopologyReduced",                    // TestLongTopologyIsReduced covers it.
		"ClassDigest", "Progress", "Cleanup", // TestStatusFormat covers them.
		"Takeover", // It describes the process that reads the Lease.
	}
	if got := unsetFields(full()); !slices.Equal(got, want) {
		t.Errorf("the sample leaves out %v, want only %v", got, want)
	}

	op := full()
	op.TopologyReduced, op.ClassDigest = true, "digest"
	want = []string{"SourcePlace", "SourceBytes", "VAC"} // They are read again for each attempt.
	if got := unsetFields(*op.Plan()); !slices.Equal(got, want) {
		t.Errorf("a recovered plan lacks %v, want only %v", got, want)
	}
	again := Of(op.Plan())
	again.Driver, again.Node = op.Driver, op.Node
	wantOperation(t, again, op)
}

func TestGolden(t *testing.T) {
	golden.Compare(t, newestGolden, mustEncode(t, full())+"\n")

	files, err := filepath.Glob("testdata/v*.json")
	if err != nil || !slices.Contains(files, newestGolden) {
		t.Fatalf("want %s among testdata/v*.json, got %q, %v", newestGolden, files, err)
	}
	for _, file := range files {
		if strings.Contains(file, "-status") {
			continue // TestStatusFormat reads it.
		}
		stored, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		op, err := (Reader{}).decode(string(stored), leaseUID)
		if err != nil {
			t.Fatalf("%s: %v", file, err)
		}

		if file == newestGolden {
			wantOperation(t, op, full())
		}
		// An operation that doesn't use a later field must stay readable after a downgrade.
		if diff := cmp.Diff(string(stored), mustEncode(t, op)+"\n"); diff != "" {
			t.Errorf("%s is written back differently; a new field needs omitempty (-want +got):\n%s", file, diff)
		}
	}
}

func TestEncodeIsDeterministic(t *testing.T) {
	text := mustEncode(t, full())
	for range 100 {
		if again := mustEncode(t, full()); again != text {
			t.Fatalf("different texts:\n%s\n%s", text, again)
		}
	}
}

func TestSecretsAreNotEncoded(t *testing.T) {
	op := full()
	op.Request.Secrets = map[string]string{"password": "hunter2"}
	if text := mustEncode(t, op); strings.Contains(text, "hunter2") || strings.Contains(text, "password") {
		t.Errorf("a secret is in %s", text)
	}
	if op.Request.Secrets == nil {
		t.Error("the request was changed")
	}
}

func TestMountPasswordIsNotEncoded(t *testing.T) {
	withOption := func(option string) Operation {
		op := full()
		op.PersistentVolume.MountOptions = []string{"noatime", option}
		op.Request.GetVolumeCapabilities()[0].GetMount().MountFlags = []string{"noatime", option}
		return op
	}
	const option = "username=u,password=hunter2,vers=3"

	op := withOption(option)
	golden.Compare(t, "testdata/v1-mount-password.json", mustEncode(t, op)+"\n")
	wantOperation(t, op, withOption(option))

	decoded, err := (Reader{}).decode(mustEncode(t, op), leaseUID)
	if err != nil {
		t.Fatal(err)
	}
	wantOperation(t, decoded, withOption("username=u,password="))
}

func TestLongTopologyIsReduced(t *testing.T) {
	op := full()
	var terms []*csi.Topology
	for i := range 200 {
		terms = append(terms, &csi.Topology{Segments: map[string]string{"topology.example.com/host": fmt.Sprintf("host-%d.%s", i, strings.Repeat("x", 40))}})
	}
	op.Request.AccessibilityRequirements = &csi.TopologyRequirement{Requisite: terms, Preferred: terms[7:]}
	got, err := (Reader{}).decode(mustEncode(t, op), leaseUID)
	if err != nil {
		t.Fatal(err)
	}
	want := full()
	want.TopologyReduced = true
	want.Request.AccessibilityRequirements = &csi.TopologyRequirement{Requisite: terms[7:8], Preferred: terms[7:8]}
	wantOperation(t, got, want)
	if len(op.Request.GetAccessibilityRequirements().GetRequisite()) != 200 {
		t.Error("the request was changed")
	}
	op.Request.AccessibilityRequirements = &csi.TopologyRequirement{Requisite: terms}
	if got, err = (Reader{}).decode(mustEncode(t, op), leaseUID); err != nil {
		t.Fatal(err)
	}
	want.Request.AccessibilityRequirements = &csi.TopologyRequirement{Requisite: terms[:1], Preferred: terms[:1]}
	wantOperation(t, got, want)
}

// withNodes returns an operation with a topology term for each of n nodes.
func withNodes(n int) Operation {
	op, terms := full(), make([]*csi.Topology, n)
	for i := range terms {
		terms[i] = &csi.Topology{Segments: map[string]string{"topology.example.com/host": fmt.Sprintf("host-%d", i)}}
	}
	op.Request.AccessibilityRequirements = &csi.TopologyRequirement{Requisite: terms, Preferred: terms}
	return op
}

func TestEncodeDoesNotGrowWithNodes(t *testing.T) {
	small, large := withNodes(500), withNodes(5000)
	few, many := testing.AllocsPerRun(10, func() { mustEncode(t, small) }), testing.AllocsPerRun(10, func() { mustEncode(t, large) })
	if many > 2*few {
		t.Errorf("%.0f allocations with 5,000 nodes, %.0f with 500", many, few)
	}
}

func BenchmarkEncode(b *testing.B) {
	for _, nodes := range []int{3, 40, 500, 5000} {
		b.Run(fmt.Sprintf("nodes=%d", nodes), func(b *testing.B) {
			op := withNodes(nodes)
			b.ReportAllocs()
			for b.Loop() {
				if _, err := Encode(op, leaseUID); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestLongRequestIsCompressed(t *testing.T) {
	op := full()
	op.Request.Parameters["long"] = strings.Repeat("0123456789", 2000)
	text := mustEncode(t, op)
	if len(text) > 4000 || !strings.Contains(text, "requestGzip") {
		t.Errorf("%d bytes, want the request compressed", len(text))
	}
	got, err := (Reader{}).decode(text, leaseUID)
	if err != nil {
		t.Fatal(err)
	}
	wantOperation(t, got, op)
}

func TestRecordWithManySegmentsIsSmall(t *testing.T) {
	few, many := mustEncode(t, withNodes(1)), mustEncode(t, withNodes(40))
	if strings.Contains(few, "requestGzip") || len(many) > len(few)+500 {
		t.Errorf("%d bytes with 40 segments, and with one: %s", len(many), few)
	}
}

func TestRandomRequestIsNotCompressed(t *testing.T) {
	random, key := rand.New(rand.NewPCG(1, 2)), make([]byte, 20<<10)
	for i := range key {
		key[i] = '#' + byte(random.IntN(92))
	}
	op := full()
	op.Request.Parameters["key"] = strings.NewReplacer(`\`, "", "<", "", ">", "", "&", "").Replace(string(key)) // JSON escapes these.
	if text := mustEncode(t, op); strings.Contains(text, "requestGzip") {
		t.Errorf("%d bytes with a key of %d", len(text), len(key))
	}
}

func TestTooLarge(t *testing.T) {
	op := full()
	op.PersistentVolume.Annotations["long"] = strings.Repeat("x", maxBytes)
	if _, err := Encode(op, leaseUID); !errors.Is(err, errTooLarge) {
		t.Errorf("%v, want errTooLarge", err)
	}
}

func TestDecodeErrors(t *testing.T) {
	text := mustEncode(t, full())
	bomb := func() string {
		data, err := compress(make([]byte, maxRequestBytes+1))
		if err != nil {
			t.Fatal(err)
		}
		i, j := strings.Index(text, `"request":`), len(text)-1
		return text[:i] + fmt.Sprintf(`"requestGzip":%q`, encodeBase64(data)) + text[j:]
	}()
	for name, tc := range map[string]struct {
		text string
		want string
	}{
		"invalid JSON":          {"nonsense", "not valid JSON"},
		"empty":                 {"", "not valid JSON"},
		"no version":            {`{}`, "unknown version 0"},
		"newer version":         {strings.Replace(text, `"version":1`, `"version":2`, 1), "unknown version 2"},
		"other Lease":           {strings.Replace(text, leaseUID, "other", 1), "another UID"},
		"unknown field":         {strings.Replace(text, `{"version"`, `{"new":1,"version"`, 1), "unknown field"},
		"unknown request field": {strings.Replace(text, `"request":{`, `"request":{"new":1,`, 1), "decode the CreateVolume request"},
		"no request":            {strings.Replace(text, `"request":{`, `"request":null,"x":{`, 1), "unknown field"},
		"no driver":             {strings.Replace(text, `"driver":"csi.example.com",`, "", 1), "has no driver"},
		"no claim UID":          {strings.Replace(text, `"uid":"claim-uid"`, `"uid":""`, 1), "has no claim.uid"},
		"other volume name":     {strings.Replace(text, `"volumeName":"pvc-claim-uid"`, `"volumeName":"pvc-x"`, 1), "for volume"},
		"secrets":               {strings.Replace(text, `"request":{`, `"request":{"secrets":{"a":"b"},`, 1), `unknown field "secrets"`},
		"request too long":      {bomb, "longer than"},
	} {
		if _, err := (Reader{}).decode(tc.text, leaseUID); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: %v, want %q", name, err, tc.want)
		}
	}
}

// FuzzDecode checks that Decode does not panic and that Encode and Decode are the reverse of each other.
func FuzzDecode(f *testing.F) {
	for _, op := range []Operation{full(), operation("a")} {
		text, err := Encode(op, leaseUID)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		op, err := (Reader{}).decode(text, leaseUID)
		if err != nil {
			return
		}
		again, err := Encode(op, leaseUID)
		if errors.Is(err, errTooLarge) {
			return
		}
		if err != nil {
			t.Fatalf("encode the decoded operation: %v", err)
		}
		got, err := (Reader{}).decode(again, leaseUID)
		if err != nil {
			t.Fatalf("decode the encoded operation: %v", err)
		}
		if op.TopologyReduced == got.TopologyReduced {
			if third := mustEncode(t, got); third != again {
				t.Errorf("different texts:\n%s\n%s", again, third)
			}
		}
	})
}
