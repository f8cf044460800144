package provisioning

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// planInput is the input of MakePlan.
type planInput struct {
	Facts    PlanFacts
	Settings Settings
}

// validInput returns a claim with a snapshot in another namespace, a VolumeAttributesClass, secrets and a selected node.
func validInput() *planInput {
	claim := fixture.Claim("c").Namespace("ns").UID("0123-4567").Class("fast").For(driverName).SelectedNode("n").AttributesClass("gold").
		FromAbroad(wellknown.GroupSnapshot, wellknown.KindSnapshot, "abroad", "snap").Obj()
	snapshot := fixture.Snapshot("snap").Namespace("abroad").UID("snap-uid").Ready("content", "1Gi").Obj()
	class := fixture.Class("fast").UID("class-uid").Provisioner(driverName).MountOptions("noatime").Parameters(map[string]string{
		"type": "ssd", wellknown.ReservedPrefix + "fstype": "xfs",
		wellknown.ReservedPrefix + "secret-name": "${pvc.name}", wellknown.ReservedPrefix + "secret-namespace": "${pvc.namespace}",
	}).Obj()
	ref, err := source.Of(claim, true)
	if err != nil {
		panic(err)
	}
	segment := &csi.Topology{Segments: map[string]string{"zone": "z"}}
	s := &planInput{
		Facts: PlanFacts{
			Claim: claim, Class: class, Translated: class, SelectedNode: "n", Source: ref, Granted: true,
			Snapshot: snapshot, Content: fixture.Content("content").Driver(driverName).For(snapshot).Handle("handle").Obj(),
			VACEnabled: true, VAC: vac("gold", map[string]string{"iops": "1"}),
			Requirement: &csi.TopologyRequirement{Requisite: []*csi.Topology{segment}, Preferred: []*csi.Topology{segment}},
		},
		Settings: Settings{
			Driver: driverName, Capabilities: allCapabilities(), VolumeNamePrefix: "pvc", VolumeNameUUIDLength: -1,
			CrossNamespace: true, ExtraCreateMetadata: true,
		},
	}
	s.Settings.Capabilities.Topology = true
	return s
}

func TestMakePlan(t *testing.T) {
	t.Parallel()
	s := validInput()
	plan, _, err := MakePlan(s.Facts, s.Settings)
	if err != nil {
		t.Fatal(err)
	}
	segment := &csi.Topology{Segments: map[string]string{"zone": "z"}}
	want := &csi.CreateVolumeRequest{
		Name:          "pvc-0123-4567",
		CapacityRange: &csi.CapacityRange{RequiredBytes: 1 << 30},
		VolumeCapabilities: []*csi.VolumeCapability{{
			AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER},
			AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: "xfs", MountFlags: []string{"noatime"}}},
		}},
		Parameters: map[string]string{
			"type":                             "ssd",
			"csi.storage.k8s.io/pvc/name":      "c",
			"csi.storage.k8s.io/pv/name":       "pvc-0123-4567",
			"csi.storage.k8s.io/pvc/namespace": "ns",
		},
		VolumeContentSource: &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{
			Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: "handle"},
		}},
		AccessibilityRequirements: &csi.TopologyRequirement{Requisite: []*csi.Topology{segment}, Preferred: []*csi.Topology{segment}},
		MutableParameters:         map[string]string{"iops": "1"},
	}
	if diff := cmp.Diff(want, plan.Request, protocmp.Transform()); diff != "" {
		t.Errorf("request (-want +got):\n%s", diff)
	}
	secret := &corev1.SecretReference{Namespace: "ns", Name: "c"}
	if diff := cmp.Diff(secret, plan.Secrets.Provisioner); diff != "" {
		t.Errorf("secret (-want +got):\n%s", diff)
	}
	if plan.VACName != "gold" || plan.FSType != "xfs" || plan.SelectedNode != "n" || !plan.Reschedulable || plan.Translated {
		t.Errorf("plan %+v", plan)
	}
}

// The delay is in the annotations of the plan, because these are recorded. Only the class can set it.
func TestMakePlanCopiesTheDeleteDelay(t *testing.T) {
	t.Parallel()
	for _, ofClass := range []map[string]string{nil, {wellknown.AnnDeleteDelay: "24h"}, {wellknown.AnnDeleteDelay: ""}} {
		s := validInput()
		s.Facts.Class.Annotations = ofClass
		s.Facts.Claim.Annotations[wellknown.AnnDeleteDelay] = "1s"
		s.Settings.CopyToPV.Annotations = volume.Keys{wellknown.AnnDeleteDelay, "provisioner.storage.kubernetes.io/*"}
		plan, _, err := MakePlan(s.Facts, s.Settings)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(ofClass, plan.Annotations); diff != "" {
			t.Errorf("annotations (-want +got):\n%s", diff)
		}
	}
}

func TestMakePlanWithClaimMetadata(t *testing.T) {
	t.Parallel()
	s := validInput()
	s.Facts.Claim.Annotations["example.com/team"] = "blue"
	s.Facts.Claim.Labels = map[string]string{"app": "db"}
	s.Settings.ExtraCreateMetadata = false
	s.Settings.CreateMetadata = volume.ClaimKeys{Annotations: volume.Keys{"example.com/*"}, Labels: volume.Keys{"app"}}
	s.Settings.CopyToPV = volume.ClaimKeys{Annotations: volume.Keys{"example.com/*", "volume.kubernetes.io/*"}, Labels: volume.Keys{"app"}}
	plan, _, err := MakePlan(s.Facts, s.Settings)
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]string{
		"type": "ssd", "csi.storage.k8s.io/pvc/annotations/example.com/team": "blue", "csi.storage.k8s.io/pvc/labels/app": "db",
	}
	if diff := cmp.Diff(want, plan.Request.GetParameters()); diff != "" {
		t.Errorf("parameters (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]map[string]string{{"app": "db"}, {"example.com/team": "blue"}}, []map[string]string{plan.Labels, plan.Annotations}); diff != "" {
		t.Errorf("labels and annotations of the PersistentVolume (-want +got):\n%s", diff)
	}
}

// invalidCase is an error of the input. text is contained in the message.
type invalidCase struct {
	name   string
	change func(s *planInput)
	want   outcome.Outcome
	text   []string
}

// invalidCases are in the order of the checks.
func invalidCases() []invalidCase {
	parameter := func(key, value string) func(s *planInput) {
		return func(s *planInput) {
			if s.Facts.Translated == nil {
				return
			}
			class := s.Facts.Translated.DeepCopy()
			class.Parameters[key] = value
			if s.Facts.Translated == s.Facts.Class {
				s.Facts.Class = class
			}
			s.Facts.Translated = class
		}
	}
	return []invalidCase{
		{"the reference to the source is invalid", func(s *planInput) { s.Facts.SourceErr = errors.New("gate CrossNamespaceVolumeDataSource is off") }, outcome.Failed, []string{"CrossNamespaceVolumeDataSource"}},
		{"the grants cannot be read", func(s *planInput) { s.Facts.GrantErr = errors.New("no cache") }, outcome.Failed, []string{"ReferenceGrants", `"abroad"`, "no cache"}},
		{"the source is not granted", func(s *planInput) { s.Facts.Granted = false }, outcome.Failed, []string{"abroad/snap", "VolumeSnapshot", "ns/c"}},
		{"the class cannot be translated", func(s *planInput) { s.Facts.Translated, s.Facts.TranslateErr = nil, errors.New("unknown volume type") }, outcome.Failed, []string{"storage class translation", "unknown volume type"}},
		{"no CONTROLLER_SERVICE", func(s *planInput) { s.Settings.Capabilities.ControllerService = false }, outcome.Failed, []string{"CONTROLLER_SERVICE"}},
		{"no CREATE_DELETE_VOLUME", func(s *planInput) { s.Settings.Capabilities.CreateDeleteVolume = false }, outcome.Failed, []string{"CREATE_DELETE_VOLUME"}},
		{"no CREATE_DELETE_SNAPSHOT", func(s *planInput) { s.Settings.Capabilities.Snapshot = false }, outcome.Failed, []string{"CREATE_DELETE_SNAPSHOT"}},
		{"no MODIFY_VOLUME", func(s *planInput) { s.Settings.Capabilities.Modify = false }, outcome.Failed, []string{"MODIFY_VOLUME"}},
		{"the claim has a selector", func(s *planInput) {
			s.Facts.Claim = s.Facts.Claim.DeepCopy()
			s.Facts.Claim.Spec.Selector = fixture.Claim("").Selector("a", "b").Obj().Spec.Selector
			s.Facts.Claim.Spec.Selector.MatchLabels = nil // empty, not nil
		}, outcome.Failed, []string{"selector"}},
		{"the claim has no UID", func(s *planInput) { s.Facts.Claim.UID = "" }, outcome.Failed, []string{"missing UID"}},
		{"the name is that of another claim's PersistentVolume", func(s *planInput) {
			s.Facts.ExistingPV = fixture.PV("pvc-0123-4567").BoundTo(fixture.Claim("x").UID("x").Obj()).Obj()
		}, outcome.Failed, []string{"pvc-0123-4567", "another PVC"}},
		{"the name is that of a PersistentVolume without a claim", func(s *planInput) {
			s.Facts.ExistingPV = fixture.PV("pvc-0123-4567").Obj()
		}, outcome.Failed, []string{"pvc-0123-4567"}},
		{"two parameters name the file system", parameter("fsType", "ext4"), outcome.Failed, []string{"fstype"}},
		{"the access mode is unknown", func(s *planInput) {
			s.Facts.Claim = s.Facts.Claim.DeepCopy()
			s.Facts.Claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{"Sometimes"}
		}, outcome.Failed, []string{"Sometimes"}},
		{"the snapshot does not exist", func(s *planInput) { s.Facts.Snapshot = nil }, outcome.Unchanged, []string{"snap"}},
		{"the topology requirement cannot be computed", func(s *planInput) { s.Facts.RequirementErr = errors.New("no topology key") }, outcome.Unchanged, []string{"accessibility requirements", "no topology key"}},
		{"a secret template is invalid", parameter(wellknown.ReservedPrefix+"provisioner-secret-name", "${nobody}"), outcome.Unchanged, []string{"secret"}},
		{"the template of the node-expand secret is invalid", parameter(wellknown.ReservedPrefix+"node-expand-secret-name", "${nobody"), outcome.Unchanged, []string{"secret"}},
		{"a reserved parameter is unknown", parameter(wellknown.ReservedPrefix+"fsType", "xfs"), outcome.Failed, []string{wellknown.ReservedPrefix + "fsType"}},
		{"the metadata for the driver is too large", func(s *planInput) {
			s.Facts.Claim = s.Facts.Claim.DeepCopy()
			s.Facts.Claim.Annotations["long"] = strings.Repeat("x", 4096)
			s.Settings.CreateMetadata.Annotations = volume.Keys{"long"}
		}, outcome.Failed, []string{"PVC annotations and labels", "4096"}},
		{"the annotations for the PersistentVolume are too large", func(s *planInput) {
			s.Facts.Claim = s.Facts.Claim.DeepCopy()
			s.Facts.Claim.Annotations["endless"] = strings.Repeat("x", 200<<10)
			s.Settings.CopyToPV.Annotations = volume.Keys{"endless"}
		}, outcome.Failed, []string{"to the PersistentVolume", "196608"}},
		{"the VolumeAttributesClass cannot be read", func(s *planInput) { s.Facts.VAC, s.Facts.VACErr = nil, errors.New("forbidden") }, outcome.Unchanged, []string{`"gold"`, "forbidden"}},
		{"the VolumeAttributesClass is for another driver", func(s *planInput) { s.Facts.VAC = vac("gold", nil); s.Facts.VAC.DriverName = "other" }, outcome.Failed, []string{`"gold"`, `"other"`, driverName}},
	}
}

// Of several errors, the one of the first check is returned.
func TestMakePlanErrors(t *testing.T) {
	t.Parallel()
	check := func(t *testing.T, f invalidCase, s *planInput) {
		t.Helper()
		plan, _, err := MakePlan(s.Facts, s.Settings)
		if err == nil || plan != nil {
			t.Fatalf("%s: no error", f.name)
		}
		for _, text := range f.text {
			if !strings.Contains(err.Error(), text) {
				t.Errorf("%s: error %q does not contain %q", f.name, err, text)
			}
		}
		if got := outcome.Of(err); got != f.want {
			t.Errorf("%s: outcome %s, want %s", f.name, got, f.want)
		}
	}
	cases := invalidCases()
	for i, f := range cases {
		alone := validInput()
		f.change(alone)
		check(t, f, alone)
		// The first change is made last, because later ones may set the same fields.
		several := validInput()
		for _, later := range cases[i+1:] {
			later.change(several)
		}
		f.change(several)
		check(t, f, several)
	}
}

func TestMakePlanOutcomes(t *testing.T) {
	t.Parallel()
	gone := fmt.Errorf("node n: %w", topology.ErrNodeGone)
	for name, tc := range map[string]struct {
		change func(s *planInput)
		want   outcome.Outcome
	}{
		"the node does not exist":                                 {func(s *planInput) { s.Facts.RequirementErr = gone }, outcome.Reschedule},
		"the node does not exist, and a call may be running":      {func(s *planInput) { s.Facts.RequirementErr, s.Facts.Outstanding = gone, true }, outcome.Unchanged},
		"the node does not exist, and the driver has no topology": {func(s *planInput) { s.Facts.RequirementErr, s.Settings.Capabilities.Topology = gone, false }, outcome.Done},
		"a populator": {func(s *planInput) { s.Facts.Source = source.Reference{Kind: source.Populator, KindName: "Recipe"} }, outcome.NotOurs},
		"a populator, and the driver has no capabilities":        {func(s *planInput) { s.Facts.Source.Kind, s.Settings.Capabilities = source.Populator, Capabilities{} }, outcome.NotOurs},
		"a populator without a ReferenceGrant":                   {func(s *planInput) { s.Facts.Source.Kind, s.Facts.Granted = source.Populator, false }, outcome.Failed},
		"the PersistentVolume exists, and a call may be running": {func(s *planInput) { s.Facts.ExistingPV, s.Facts.Outstanding = fixture.PV("pvc-0123-4567").Obj(), true }, outcome.Done},
		"the feature gate VolumeAttributesClass is disabled": {func(s *planInput) {
			s.Facts.VACEnabled, s.Facts.VAC, s.Settings.Capabilities.Modify = false, nil, false
		}, outcome.Done},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := validInput()
			tc.change(s)
			_, _, err := MakePlan(s.Facts, s.Settings)
			if got := outcome.Of(err); got != tc.want {
				t.Errorf("%s (%v), want %s", got, err, tc.want)
			}
		})
	}
}

// MakePlan is deterministic and does not change its input.
func TestMakePlanIsPure(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2)) //nolint:gosec // a fixed seed
	cases := invalidCases()
	options := cmp.Options{protocmp.Transform(), cmp.Comparer(func(a, b error) bool { return fmt.Sprint(a) == fmt.Sprint(b) })}
	for round := range 60 {
		picks := make([]int, random.IntN(4))
		for i := range picks {
			picks[i] = random.IntN(len(cases))
		}
		build := func() *planInput {
			s := validInput()
			for _, pick := range picks {
				cases[pick].change(s)
			}
			return s
		}
		s := build()
		plan1, _, err1 := MakePlan(s.Facts, s.Settings)
		plan2, _, err2 := MakePlan(s.Facts, s.Settings)
		if diff := cmp.Diff(build(), s, options); diff != "" {
			t.Fatalf("round %d: MakePlan has changed its input (-before +after):\n%s", round, diff)
		}
		if diff := cmp.Diff(plan1, plan2, options); diff != "" || fmt.Sprint(err1) != fmt.Sprint(err2) {
			t.Fatalf("round %d: two plans for the same input, errors %v and %v (-first +second):\n%s", round, err1, err2, diff)
		}
	}
}

func TestMakePlanWithoutSecretContents(t *testing.T) {
	t.Parallel()
	s := validInput()
	plan, _, err := MakePlan(s.Facts, s.Settings)
	if err != nil {
		t.Fatal(err)
	}
	if len(plan.Request.GetSecrets()) != 0 {
		t.Errorf("secrets in the plan: %v", plan.Request.GetSecrets())
	}
}
