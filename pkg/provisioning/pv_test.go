package provisioning

import (
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// creation is the input of buildPV.
type creation struct {
	Settings Settings
	Plan     *Plan
	Volume   *csi.Volume
}

func (c creation) buildPV() *corev1.PersistentVolume { return c.Settings.buildPV(c.Plan, c.Volume) }

func capabilitiesOf(modes ...csi.VolumeCapability_AccessMode_Mode) (capabilities []*csi.VolumeCapability) {
	for _, mode := range modes {
		capabilities = append(capabilities, &csi.VolumeCapability{AccessMode: &csi.VolumeCapability_AccessMode{Mode: mode}})
	}
	return capabilities
}

func minimalCreation() creation {
	return creation{
		Settings: Settings{Driver: driverName},
		Plan: &Plan{
			Identity: "1-2-" + driverName,
			Class:    &storagev1.StorageClass{Provisioner: driverName},
			Claim: &corev1.PersistentVolumeClaim{
				Name: "data", Namespace: "team-a", UID: "uid", ResourceVersion: "42", Labels: map[string]string{"a": "b"},
				Spec: corev1.PersistentVolumeClaimSpec{AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, StorageClassName: new("fast")},
			},
			Request: &csi.CreateVolumeRequest{
				Name: "pvc-1", CapacityRange: &csi.CapacityRange{RequiredBytes: 1000}, VolumeCapabilities: capabilitiesOf(csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER),
			},
		},
		Volume: &csi.Volume{VolumeId: "vol/1", CapacityBytes: 102400},
	}
}

// minimalPV is the PersistentVolume for minimalCreation.
func minimalPV() *corev1.PersistentVolume {
	return &corev1.PersistentVolume{
		Name: "pvc-1",
		Annotations: map[string]string{
			"pv.kubernetes.io/provisioned-by":                            driverName,
			"volume.kubernetes.io/provisioner-deletion-secret-name":      "",
			"volume.kubernetes.io/provisioner-deletion-secret-namespace": "",
		},
		Finalizers: []string{"external-provisioner.volume.kubernetes.io/finalizer"},
		Spec: corev1.PersistentVolumeSpec{
			Capacity:    corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("100Ki")},
			AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			ClaimRef: &corev1.ObjectReference{
				Kind: "PersistentVolumeClaim", APIVersion: "v1", Namespace: "team-a", Name: "data", UID: "uid", ResourceVersion: "42",
			},
			StorageClassName: "fast",
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{
				Driver: driverName, VolumeHandle: "vol/1",
				VolumeAttributes: map[string]string{"storage.kubernetes.io/csiProvisionerIdentity": "1-2-" + driverName},
			}},
		},
	}
}

func TestBuildPV(t *testing.T) {
	t.Parallel()
	const (
		readers = csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
		writer  = csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER
	)
	ref := func(name string) *corev1.SecretReference { return &corev1.SecretReference{Name: name, Namespace: "ns"} }
	setSize := func(pv *corev1.PersistentVolume, size string) {
		pv.Spec.Capacity[corev1.ResourceStorage] = resource.MustParse(size)
	}
	for name, tc := range map[string]struct {
		in   func(c *creation)
		want func(pv *corev1.PersistentVolume)
	}{
		"minimal": {},
		"larger than requested": {
			in:   func(c *creation) { c.Volume.CapacityBytes = 5970004541 },
			want: func(pv *corev1.PersistentVolume) { setSize(pv, "5970004541") },
		},
		"unknown capacity": {
			in:   func(c *creation) { c.Volume.CapacityBytes = 0 },
			want: func(pv *corev1.PersistentVolume) { setSize(pv, "1000") },
		},
		"all secrets": {
			in: func(c *creation) {
				c.Plan.Secrets = volume.SecretRefs{
					Provisioner: ref("p"), ControllerPublish: ref("cp"), NodeStage: ref("ns"), NodePublish: ref("np"),
					ControllerExpand: ref("ce"), NodeExpand: ref("ne"), ControllerModify: ref("cm"),
				}
			},
			want: func(pv *corev1.PersistentVolume) {
				pv.Annotations["volume.kubernetes.io/provisioner-deletion-secret-name"] = "p"
				pv.Annotations["volume.kubernetes.io/provisioner-deletion-secret-namespace"] = "ns"
				pv.Annotations["volume.kubernetes.io/controller-modify-secret-name"] = "cm"
				pv.Annotations["volume.kubernetes.io/controller-modify-secret-namespace"] = "ns"
				pv.Spec.CSI.ControllerPublishSecretRef, pv.Spec.CSI.NodeStageSecretRef = ref("cp"), ref("ns")
				pv.Spec.CSI.NodePublishSecretRef, pv.Spec.CSI.ControllerExpandSecretRef = ref("np"), ref("ce")
				pv.Spec.CSI.NodeExpandSecretRef = ref("ne")
			},
		},
		"labels and annotations of the claim do not replace those of the provisioner": {
			in: func(c *creation) {
				c.Plan.Labels = map[string]string{"team": "blue"}
				c.Plan.Annotations = map[string]string{"example.com/cost": "42", "pv.kubernetes.io/provisioned-by": "evil", "volume.kubernetes.io/provisioner-deletion-secret-name": "evil"}
			},
			want: func(pv *corev1.PersistentVolume) {
				pv.Labels = map[string]string{"team": "blue"}
				pv.Annotations["example.com/cost"] = "42"
			},
		},
		"fields of the classes": {
			in: func(c *creation) {
				c.Plan.Class.ReclaimPolicy, c.Plan.Class.MountOptions = new(corev1.PersistentVolumeReclaimRetain), []string{"b", "a"}
				c.Plan.FSType, c.Plan.VACName = "xfs", "gold"
			},
			want: func(pv *corev1.PersistentVolume) {
				pv.Spec.PersistentVolumeReclaimPolicy, pv.Finalizers = corev1.PersistentVolumeReclaimRetain, nil
				pv.Spec.MountOptions, pv.Spec.CSI.FSType, pv.Spec.VolumeAttributesClassName = []string{"b", "a"}, "xfs", new("gold")
			},
		},
		"volume mode Filesystem": {
			in: func(c *creation) {
				c.Plan.Claim.Spec.VolumeMode, c.Plan.FSType = new(corev1.PersistentVolumeFilesystem), "xfs"
			},
			want: func(pv *corev1.PersistentVolume) {
				pv.Spec.VolumeMode, pv.Spec.CSI.FSType = new(corev1.PersistentVolumeFilesystem), "xfs"
			},
		},
		"volume mode Block, with mount options and without a file system": {
			in: func(c *creation) {
				c.Plan.Claim.Spec.VolumeMode, c.Plan.FSType, c.Plan.Class.MountOptions = new(corev1.PersistentVolumeBlock), "xfs", []string{"a"}
			},
			want: func(pv *corev1.PersistentVolume) {
				pv.Spec.VolumeMode, pv.Spec.MountOptions = new(corev1.PersistentVolumeBlock), []string{"a"}
			},
		},
		"access modes in the order of the claim, with duplicates": {
			in: func(c *creation) {
				c.Plan.Claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteMany, corev1.ReadOnlyMany, corev1.ReadWriteMany}
			},
			want: func(pv *corev1.PersistentVolume) {
				pv.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteMany, corev1.ReadOnlyMany, corev1.ReadWriteMany}
			},
		},
		"the volume context replaces the identity": {
			in: func(c *creation) {
				c.Volume.VolumeContext = map[string]string{"a": "b", "storage.kubernetes.io/csiProvisionerIdentity": "theirs"}
			},
			want: func(pv *corev1.PersistentVolume) {
				pv.Spec.CSI.VolumeAttributes = map[string]string{"a": "b", "storage.kubernetes.io/csiProvisionerIdentity": "theirs"}
			},
		},
		"accessible topology": {
			in: func(c *creation) {
				c.Settings.Capabilities.Topology = true
				c.Volume.AccessibleTopology = []*csi.Topology{{Segments: map[string]string{"zone": "a"}}}
			},
			want: func(pv *corev1.PersistentVolume) {
				pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
					MatchExpressions: []corev1.NodeSelectorRequirement{{Key: "zone", Operator: corev1.NodeSelectorOpIn, Values: []string{"a"}}},
				}}}}
			},
		},
		"accessible topology without the capability": {
			in: func(c *creation) {
				c.Volume.AccessibleTopology = []*csi.Topology{{Segments: map[string]string{"zone": "a"}}}
			},
		},
		"the class of the in-tree plugin": {
			in: func(c *creation) { c.Plan.Class.Provisioner = "kubernetes.io/example" },
			want: func(pv *corev1.PersistentVolume) {
				pv.Annotations["pv.kubernetes.io/provisioned-by"] = "kubernetes.io/example"
			},
		},
		"ReadOnlyMany with PublishReadonly": {
			in: func(c *creation) {
				c.Plan.PublishReadonly, c.Plan.Request.VolumeCapabilities = true, capabilitiesOf(readers)
			},
			want: func(pv *corev1.PersistentVolume) { pv.Spec.CSI.ReadOnly = true },
		},
		"ReadOnlyMany without PublishReadonly": {
			in: func(c *creation) { c.Plan.Request.VolumeCapabilities = capabilitiesOf(readers) },
		},
		"ReadOnlyMany and another mode with PublishReadonly": {
			in: func(c *creation) {
				c.Plan.PublishReadonly, c.Plan.Request.VolumeCapabilities = true, capabilitiesOf(readers, writer)
			},
		},
		"no access mode with PublishReadonly": {
			in: func(c *creation) { c.Plan.PublishReadonly, c.Plan.Request.VolumeCapabilities = true, nil },
		},
		"ReadWriteOnce with PublishReadonly": {
			in: func(c *creation) { c.Plan.PublishReadonly = true },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, want := minimalCreation(), minimalPV()
			if tc.in != nil {
				tc.in(&c)
			}
			if tc.want != nil {
				tc.want(want)
			}
			got := c.buildPV()
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("PersistentVolume (-want +got):\n%s", diff)
			}
			// Equal quantities can have different texts.
			if got, want := got.Spec.Capacity.Storage().String(), want.Spec.Capacity.Storage().String(); got != want {
				t.Errorf("capacity %q, want %q", got, want)
			}
		})
	}
}

// The in-tree translation may change the PersistentVolume, but not the plan.
func TestBuildPVSharesNoMemory(t *testing.T) {
	t.Parallel()
	create := func() creation {
		c := minimalCreation()
		c.Plan.Class.MountOptions, c.Plan.VACName = []string{"a"}, "gold"
		c.Plan.Claim.Spec.VolumeMode = new(corev1.PersistentVolumeFilesystem)
		c.Plan.Secrets = volume.SecretRefs{NodeStage: &corev1.SecretReference{Name: "s"}, ControllerModify: &corev1.SecretReference{Name: "m"}}
		c.Volume.VolumeContext = map[string]string{"a": "b"}
		return c
	}
	c := create()
	first, second := c.buildPV(), c.buildPV()
	first.Annotations["x"], first.Finalizers[0], first.Spec.MountOptions[0] = "y", "x", "x"
	first.Spec.AccessModes[0], *first.Spec.VolumeMode, *first.Spec.VolumeAttributesClassName = "x", "x", "x"
	first.Spec.CSI.VolumeAttributes["a"], first.Spec.CSI.NodeStageSecretRef.Name, first.Spec.ClaimRef.Name = "x", "x", "x"
	if diff := cmp.Diff(create(), c, protocmp.Transform()); diff != "" {
		t.Errorf("the plan has changed (-before +after):\n%s", diff)
	}
	if diff := cmp.Diff(create().buildPV(), second); diff != "" {
		t.Errorf("the second PersistentVolume has changed (-want +got):\n%s", diff)
	}
}
