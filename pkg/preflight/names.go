package preflight

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// keptOfName has the drivers that use only the first characters of a volume's name, and how many at most. They return the
// volume that they already have under that part. Synology cuts the names of shares; the others are known from their source.
var keptOfName = map[string]int{
	"csi.san.synology.com": 24, "csi-vxflexos.dellemc.com": 31, "linodebs.csi.linode.com": 32, "csi.huawei.com": 31,
}

// juiceFS answers OK to DeleteVolume and deletes nothing unless the name contains pvc-<UID>. That is known from its source.
const juiceFS = "csi.juicefs.com"

// naming is what the flags for the names of volumes mean to a driver. The zero value is that of their defaults.
type naming struct {
	template bool
	// shortLacksPVC and longLacksPVC report that the volume of a claim with the shortest, or the longest, name and
	// namespace has no pvc-<UID> in its name. They differ if --volume-name-max-length cuts the end off a template.
	shortLacksPVC, longLacksPVC bool
}

func namingOf(settings provisioning.Settings) naming {
	lacksPVC := func(namespaceLength, nameLength int) bool {
		const uid = "0b1c2d3e-4f50-6172-8394-a5b6c7d8e9f0"
		name, err := settings.ClaimVolumeName(&corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{
			Namespace: strings.Repeat("a", namespaceLength), Name: strings.Repeat("a", nameLength), UID: uid,
		}})
		return err == nil && !strings.Contains(name, "pvc-"+uid)
	}
	return naming{
		template:      settings.VolumeNameTemplate.Text != "",
		shortLacksPVC: lacksPVC(1, 1),
		longLacksPVC:  lacksPVC(validation.DNS1123LabelMaxLength, validation.DNS1123SubdomainMaxLength),
	}
}

// checkNames warns of names that the driver is known to mishandle.
func (r *Report) checkNames(driver string, n naming) {
	const leaks = "driver %s reports a volume as deleted but keeps its data unless the name contains pvc-<UID>"
	switch kept := keptOfName[driver]; {
	case kept > 0 && n.template:
		r.Add(Warning, "Arguments", "driver %s may keep only the first %d characters of a name, or fewer. --volume-name-template puts "+
			"the PVC's UID last, so PVCs with similar names do not get their own volumes: remove the flag", driver, kept)
	case driver != juiceFS:
	case n.shortLacksPVC && n.template:
		r.Add(Warning, "Arguments", leaks+": make --volume-name-template end in pvc, or remove the flag", driver)
	case n.shortLacksPVC:
		r.Add(Warning, "Arguments", leaks+": remove --volume-name-prefix and --volume-name-uuid-length", driver)
	case n.longLacksPVC:
		r.Add(Warning, "Arguments", leaks+". For a PVC with a long name or namespace, --volume-name-max-length cuts pvc off "+
			"the end of --volume-name-template: keep those names short enough, or remove the template", driver)
	}
}
