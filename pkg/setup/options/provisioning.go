package options

import (
	"github.com/spf13/pflag"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// maxCSINameLength is the general limit of the CSI specification for strings.
const maxCSINameLength = 128

// Provisioning holds the flags that shape CreateVolume requests and the resulting PersistentVolumes.
// app.ProvisioningOptions documents the fields.
type Provisioning struct {
	provisioning.Settings
	QuietEvents       bool
	CreateAnnotations []string
	CreateLabels      []string
	CopyAnnotations   []string
	CopyLabels        []string
}

func (*Provisioning) title() string { return "Provisioning" }

func (p *Provisioning) addFlags(fs *pflag.FlagSet) {
	fs.StringVar(&p.VolumeNamePrefix, "volume-name-prefix", "pvc",
		"Prefix for the names of volumes and PersistentVolumes.")
	fs.IntVar(&p.VolumeNameUUIDLength, "volume-name-uuid-length", -1,
		"Number of hexadecimal digits of the PVC's UID in the names of volumes, 1 to 32. -1 means the whole UID with its dashes.")
	fs.StringVar(&p.VolumeNameTemplate.Text, "volume-name-template", "",
		"A `template` with ${pvc.namespace} and ${pvc.name} that replaces --volume-name-prefix. The result is sanitized and truncated, "+
			"and the full UID is appended.")
	fs.IntVar(&p.VolumeNameTemplate.MaxLength, "volume-name-max-length", 63,
		"Maximum length of a name from --volume-name-template, 38 to 253. Does not apply to --volume-name-prefix.")

	fs.StringVar(&p.DefaultFSType, "default-fstype", "",
		"File system `type` for StorageClasses that don't specify one. If empty, the driver chooses.")
	fs.BoolVar(&p.ExtraCreateMetadata, "extra-create-metadata", false,
		"Add the names of the PVC and the PersistentVolume to the CreateVolume parameters.")
	fs.BoolVar(&p.PublishReadonly, "controller-publish-readonly", false,
		"Mark a PersistentVolume as read-only when the only access mode of the PVC is ReadOnlyMany.")
	fs.BoolVar(&p.PreventModeConversion, "prevent-volume-mode-conversion", true,
		"Reject a restore that changes the volume mode, unless the VolumeSnapshotContent is annotated to allow it.")

	fs.BoolVar(&p.StrictTopology, "strict-topology", false,
		"For StorageClasses with WaitForFirstConsumer, request only the topology of the selected node, as requisite and preferred.")
	fs.BoolVar(&p.ImmediateTopology, "immediate-topology", true,
		"For StorageClasses with immediate binding, request the topology of the whole cluster. If false, request none unless the class has allowedTopologies.")
	fs.BoolVar(&p.GrowToSourceSize, "grow-to-source-size", false,
		"Request the size of the data source for PVCs that request less. If false, such PVCs fail.")
	fs.BoolVar(&p.KeepNodeTopology, "keep-node-topology", false,
		"Check allowedTopologies against the labels of the selected node, as the scheduler does, and prefer that node's whole topology in the driver's own keys.")
	fs.BoolVar(&p.TopologyOptional, "topology-optional", false,
		"Request no topology if the driver is registered without any topology key and the StorageClass has no allowedTopologies. If false, such PVCs fail.")

	fs.Var((*durationWithDays)(&p.DeleteDelay), "delete-delay",
		"How long a released volume is kept before it is deleted, such as 90m or 7d. The annotation "+wellknown.AnnDeleteDelay+" of a StorageClass takes precedence.")
	fs.StringSliceVar(&p.DeletionSecretNamespaces, "deletion-secret-namespaces", nil,
		"Comma-separated `namespaces` from which Secrets for DeleteVolume can be read. Empty means all.")
	fs.BoolVar(&p.QuietEvents, "quiet-events", false,
		"Record fewer events on PVCs and PersistentVolumes: one for all attempts of a PVC, one for each failure that differs from the last, "+
			"and one if a PVC has no volume after a minute.")

	fs.StringSliceVar(&p.CreateAnnotations, "create-metadata-annotations", nil,
		"Annotations of the PVC to add to the parameters of CreateVolume: `keys`, or prefixes such as example.com/*, separated by commas.")
	fs.StringSliceVar(&p.CreateLabels, "create-metadata-labels", nil,
		"Labels of the PVC to add to the parameters of CreateVolume: `keys`, or prefixes such as example.com/*.")
	fs.StringSliceVar(&p.CopyAnnotations, "pv-copy-annotations", nil,
		"Annotations of the PVC to copy to its PersistentVolume: `keys`, or prefixes such as example.com/*. Keys that belong to Kubernetes are never copied.")
	fs.StringSliceVar(&p.CopyLabels, "pv-copy-labels", nil,
		"Labels of the PVC to copy to its PersistentVolume: `keys`, or prefixes such as example.com/*. Keys that belong to Kubernetes are never copied.")
}

func (p *Provisioning) validate(_ Environment, f *Findings) {
	if err := volume.CheckNaming(p.VolumeNamePrefix, p.VolumeNameUUIDLength); err != nil {
		f.Errs = append(f.Errs, err)
	}
	if template := p.VolumeNameTemplate; template.Text != "" {
		if err := template.Check(p.VolumeNameUUIDLength); err != nil {
			f.Errs = append(f.Errs, err)
		}
		f.warnIf(template.MaxLength > maxCSINameLength,
			"--volume-name-max-length=%d is more than the %d bytes that CSI allows for a name: the driver may reject a longer name, or cut off the UID at its end",
			template.MaxLength, maxCSINameLength)
	}

	f.notNegative("delete-delay", p.DeleteDelay)
	f.warnIf(p.VolumeNameUUIDLength > 32, "--volume-name-uuid-length=%d means 32: a UID has no more digits",
		p.VolumeNameUUIDLength)
	for _, namespace := range p.DeletionSecretNamespaces {
		f.Namespace("deletion-secret-namespaces", namespace)
	}

	for _, list := range []struct {
		flag     string
		patterns []string
		// isSkipped reports whether the pattern matches only keys that the sidecar never passes on.
		isSkipped func(pattern string) bool
	}{
		{"create-metadata-annotations", p.CreateAnnotations, volume.NeverSentToDriver},
		{"create-metadata-labels", p.CreateLabels, volume.NeverSentToDriver},
		{"pv-copy-annotations", p.CopyAnnotations, volume.NeverCopiedToPV},
		{"pv-copy-labels", p.CopyLabels, volume.NeverCopiedToPV},
	} {
		_, err := volume.ParseKeys(list.patterns)
		f.addErrors(list.flag, err)
		for _, pattern := range list.patterns {
			f.warnIf(list.isSkipped(pattern),
				"--%s: %q has no effect: keys that belong to Kubernetes or csi-provisioner are skipped",
				list.flag, pattern)
		}
	}
}
