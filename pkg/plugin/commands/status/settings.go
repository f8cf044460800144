package status

// This file returns the options that a driver's sidecar runs with, as far as the arguments of its
// container can be read.

import (
	"slices"

	csitranslation "k8s.io/csi-translation-lib"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// sidecarOptions returns the options of the driver's first sidecar. It returns nil if the driver
// has no sidecar, or if those options can't be read.
func (d *driver) sidecarOptions() *options.Sidecar {
	sidecars := d.SidecarsOf(d.name)
	if len(sidecars) == 0 {
		return nil
	}
	return sidecars[0].Options
}

// settings returns the sidecar's provisioning settings, or the defaults if they can't be read.
func (d *driver) settings() provisioning.Settings {
	var settings provisioning.Settings
	if opts := d.sidecarOptions(); opts != nil {
		settings = opts.Provisioning.Settings
	}
	settings.Driver = d.name
	settings.DeleteDelay = ptr.Deref(d.serving().DelayFlag, 0)
	// The name stays empty if the driver replaces no in-tree plugin.
	settings.InTree, _ = csitranslation.New().GetInTreeNameFromCSIName(d.name)
	return settings
}

// serving returns which program serves the driver. The result is cached, because every waiting PVC
// needs it.
func (d *driver) serving() retention.Serving {
	if d.cachedServing == nil {
		d.cachedServing = new(d.leadership().Serving(d.caller, d.SidecarsOf(d.name)...))
	}
	return *d.cachedServing
}

// maxCreatesPerSource returns the sidecar's limit on concurrent CreateVolume calls for one data
// source. It returns 0 if the options of none of the driver's sidecars can be read.
func (d *driver) maxCreatesPerSource() int {
	for _, sidecar := range d.Sidecars {
		if sidecar.Driver == d.name && sidecar.Options != nil {
			return sidecar.Options.Work.MaxCreatesPerSource
		}
	}
	return 0
}

// publishesCapacity reports whether a sidecar of the driver is known to publish CSIStorageCapacity
// objects.
func (d *driver) publishesCapacity() bool {
	return slices.ContainsFunc(d.SidecarsOf(d.name), func(sidecar *locate.Deployed) bool {
		return sidecar.Options != nil && sidecar.Options.Capacity.Enabled
	})
}
