package check

// This file warns if the sidecar's flags produce volume names that a particular driver is known to
// mishandle.

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// truncatedNameLength lists the drivers that truncate a volume's name, with the most characters
// that each keeps. If two names begin alike, such a driver returns the first volume for both.
// Synology truncates the names of shares. The other limits are known from the drivers' source code.
var truncatedNameLength = map[string]int{
	"csi.san.synology.com":     24,
	"csi-vxflexos.dellemc.com": 31,
	"linodebs.csi.linode.com":  32,
	"csi.huawei.com":           31,
}

// juiceFS is a driver whose DeleteVolume succeeds but deletes nothing unless the volume's name
// contains pvc-<UID>. That is known from its source code.
const juiceFS = "csi.juicefs.com"

// volumeNaming describes the volume names that the sidecar's flags produce. The zero value
// describes the default names, pvc-<UID>.
type volumeNaming struct {
	// usesTemplate means that --volume-name-template is set.
	usesTemplate bool
	// shortestLacksMarker means that the volume's name doesn't contain the marker pvc-<UID> if the
	// PVC has the shortest possible name and namespace.
	shortestLacksMarker bool
	// longestLacksMarker means the same for the longest possible name and namespace. The two differ
	// if --volume-name-max-length cuts the end off a template.
	longestLacksMarker bool
}

// namingOf describes the volume names that these settings produce, by naming two sample PVCs.
func namingOf(settings provisioning.Settings) volumeNaming {
	longestNamespace := strings.Repeat("a", validation.DNS1123LabelMaxLength)
	longestName := strings.Repeat("a", validation.DNS1123SubdomainMaxLength)
	return volumeNaming{
		usesTemplate:        settings.VolumeNameTemplate.Text != "",
		shortestLacksMarker: volumeNameLacksMarker(settings, "a", "a"),
		longestLacksMarker:  volumeNameLacksMarker(settings, longestNamespace, longestName),
	}
}

// volumeNameLacksMarker reports whether the volume of a PVC with this namespace and name would get
// a name without pvc-<UID>. It returns false if the settings produce no name at all.
func volumeNameLacksMarker(settings provisioning.Settings, namespace, name string) bool {
	const sampleUID = "0b1c2d3e-4f50-6172-8394-a5b6c7d8e9f0"
	claim := &corev1.PersistentVolumeClaim{
		Namespace: namespace,
		Name:      name,
		UID:       sampleUID,
	}

	volumeName, err := settings.ClaimVolumeName(claim)
	return err == nil && !strings.Contains(volumeName, "pvc-"+sampleUID)
}

// checkNames warns of volume names that the driver is known to mishandle.
func (r *Report) checkNames(driver string, naming volumeNaming) {
	if length, truncates := truncatedNameLength[driver]; truncates && naming.usesTemplate {
		r.Add(Warning, "Arguments",
			"driver %s may keep only the first %d characters of a name, or fewer. --volume-name-template puts "+
				"the PVC's UID last, so PVCs with similar names do not get their own volumes: remove the flag",
			driver, length)
	}
	if driver == juiceFS {
		r.checkJuiceFSNames(naming)
	}
}

// checkJuiceFSNames warns of volume names for which JuiceFS would keep the data of a deleted volume.
func (r *Report) checkJuiceFSNames(naming volumeNaming) {
	const keepsData = "driver %s reports a volume as deleted but keeps its data unless the name contains pvc-<UID>"

	switch {
	case naming.shortestLacksMarker && naming.usesTemplate:
		r.Add(Warning, "Arguments", keepsData+": make --volume-name-template end in pvc, or remove the flag", juiceFS)
	case naming.shortestLacksMarker:
		r.Add(Warning, "Arguments", keepsData+": remove --volume-name-prefix and --volume-name-uuid-length", juiceFS)
	case naming.longestLacksMarker:
		r.Add(Warning, "Arguments",
			keepsData+". For a PVC with a long name or namespace, --volume-name-max-length cuts pvc off "+
				"the end of --volume-name-template: keep those names short enough, or remove the template",
			juiceFS)
	}
}
