package volume

import (
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	corev1 "k8s.io/api/core/v1"
)

func annotated(annotations map[string]string) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{Annotations: annotations}
}

func TestClassName(t *testing.T) {
	t.Parallel()
	const beta = "volume.beta.kubernetes.io/storage-class"
	for name, tc := range map[string]struct {
		annotations map[string]string
		field       *string
		want        string
	}{
		"no class":                           {},
		"the field":                          {field: new("fast"), want: "fast"},
		"the annotation":                     {annotations: map[string]string{beta: "old"}, want: "old"},
		"the annotation has precedence":      {annotations: map[string]string{beta: "old"}, field: new("fast"), want: "old"},
		"an empty annotation has precedence": {annotations: map[string]string{beta: ""}, field: new("fast")},
		"an empty field":                     {field: new("")},
		"another annotation":                 {annotations: map[string]string{"a": "b"}, field: new("fast"), want: "fast"},
		"the field without annotations":      {annotations: map[string]string{}, field: new("fast"), want: "fast"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			claim := annotated(tc.annotations)
			claim.Spec.StorageClassName = tc.field
			if got := ClassName(claim); got != tc.want {
				t.Errorf("claim: got %q, want %q", got, tc.want)
			}
			pv := &corev1.PersistentVolume{Annotations: tc.annotations}
			if tc.field != nil {
				pv.Spec.StorageClassName = *tc.field
			}
			if got := DeletionClass(pv); got != tc.want {
				t.Errorf("PersistentVolume: got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestSelectedNode(t *testing.T) {
	t.Parallel()
	const ga, alpha = "volume.kubernetes.io/selected-node", "volume.alpha.kubernetes.io/selected-node"
	for name, tc := range map[string]struct {
		annotations map[string]string
		want        string
	}{
		"none":                              {},
		"the annotation":                    {annotations: map[string]string{ga: "n1"}, want: "n1"},
		"the older annotation":              {annotations: map[string]string{alpha: "n0"}, want: "n0"},
		"both annotations":                  {annotations: map[string]string{ga: "n1", alpha: "n0"}, want: "n1"},
		"both annotations, the first empty": {annotations: map[string]string{ga: "", alpha: "n0"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got := SelectedNode(annotated(tc.annotations)); got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestProvisioner(t *testing.T) {
	t.Parallel()
	const ga, beta = "volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner"
	for name, tc := range map[string]struct {
		annotations map[string]string
		want        string
	}{
		"none":                              {},
		"the annotation":                    {annotations: map[string]string{ga: "a"}, want: "a"},
		"the older annotation":              {annotations: map[string]string{beta: "b"}, want: "b"},
		"both annotations":                  {annotations: map[string]string{ga: "a", beta: "b"}, want: "a"},
		"both annotations, the first empty": {annotations: map[string]string{ga: "", beta: "b"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got := Provisioner(annotated(tc.annotations)); got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func mounted(mode csi.VolumeCapability_AccessMode_Mode, fsType string, flags ...string) *csi.VolumeCapability {
	return &csi.VolumeCapability{
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: mode},
		AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: fsType, MountFlags: flags}},
	}
}

func block(mode csi.VolumeCapability_AccessMode_Mode) *csi.VolumeCapability {
	return &csi.VolumeCapability{
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: mode},
		AccessType: &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}},
	}
}

func TestCapabilities(t *testing.T) {
	t.Parallel()
	const (
		rwo  = corev1.ReadWriteOnce
		rwop = corev1.ReadWriteOncePod
		rox  = corev1.ReadOnlyMany
		rwx  = corev1.ReadWriteMany
	)
	for name, tc := range map[string]struct {
		modes       []corev1.PersistentVolumeAccessMode
		volumeMode  *corev1.PersistentVolumeMode
		fsType      string
		mount       []string
		multiWriter bool
		want        []*csi.VolumeCapability
		wantErr     string
	}{
		"no access mode": {want: []*csi.VolumeCapability{}},
		"all access modes without SINGLE_NODE_MULTI_WRITER": {
			modes: []corev1.PersistentVolumeAccessMode{rwo, rwop, rox, rwx},
			want: []*csi.VolumeCapability{
				mounted(csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER, ""),
				mounted(csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER, ""),
				mounted(csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY, ""),
				mounted(csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER, ""),
			},
		},
		"all access modes with SINGLE_NODE_MULTI_WRITER": {
			modes: []corev1.PersistentVolumeAccessMode{rwo, rwop, rox, rwx}, multiWriter: true,
			want: []*csi.VolumeCapability{
				mounted(csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER, ""),
				mounted(csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER, ""),
				mounted(csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY, ""),
				mounted(csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER, ""),
			},
		},
		"order and duplicates": {
			modes: []corev1.PersistentVolumeAccessMode{rox, rwo, rox},
			want: []*csi.VolumeCapability{
				mounted(csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY, ""),
				mounted(csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER, ""),
				mounted(csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY, ""),
			},
		},
		"file system and mount options": {
			modes: []corev1.PersistentVolumeAccessMode{rwo, rwx}, volumeMode: new(corev1.PersistentVolumeFilesystem),
			fsType: "xfs", mount: []string{"b", "a"},
			want: []*csi.VolumeCapability{
				mounted(csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER, "xfs", "b", "a"),
				mounted(csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER, "xfs", "b", "a"),
			},
		},
		"volume mode Block": {
			modes: []corev1.PersistentVolumeAccessMode{rwo}, volumeMode: new(corev1.PersistentVolumeBlock),
			fsType: "xfs", mount: []string{"a"},
			want: []*csi.VolumeCapability{block(csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER)},
		},
		"unknown access mode": {
			modes: []corev1.PersistentVolumeAccessMode{rwo, "WriteNever"}, wantErr: `unsupported access mode "WriteNever"`,
		},
		"unknown access mode with SINGLE_NODE_MULTI_WRITER": {
			modes: []corev1.PersistentVolumeAccessMode{""}, multiWriter: true, wantErr: "unsupported access mode",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			claim := annotated(nil)
			claim.Spec.AccessModes, claim.Spec.VolumeMode = tc.modes, tc.volumeMode
			got, err := Capabilities(claim, tc.fsType, tc.mount, tc.multiWriter)
			checkFailed(t, err, tc.wantErr)
			if diff := cmp.Diff(tc.want, got, protocmp.Transform()); diff != "" {
				t.Errorf("capabilities (-want +got):\n%s", diff)
			}
		})
	}
}
