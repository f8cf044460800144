package shield

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// Provisioner returns the provisioner that the annotation provisioned-by names, without the shield. It
// returns "" if the PV names none.
func Provisioner(pv *corev1.PersistentVolume) string {
	name, _ := LookupProvisioner(pv)
	return name
}

// LookupProvisioner is like Provisioner, but also tells an empty annotation from a missing one. The bare
// shield stands for a missing one.
func LookupProvisioner(pv *corev1.PersistentVolume) (name string, found bool) {
	value, found := pv.Annotations[wellknown.AnnProvisionedBy]
	return strings.TrimPrefix(value, wellknown.ShieldPrefix), found && value != wellknown.ShieldPrefix
}

// SetProvisioner names the provisioner in the annotations of a new PV.
func SetProvisioner(annotations map[string]string, name string) {
	annotations[wellknown.AnnProvisionedBy] = name
}

// Has reports whether the PV has the shield.
func Has(pv *corev1.PersistentVolume) bool {
	return strings.HasPrefix(pv.Annotations[wellknown.AnnProvisionedBy], wellknown.ShieldPrefix)
}

// Stored returns the annotation that has the shield, for a patch that has to test it.
func Stored(pv *corev1.PersistentVolume) (key, value string) {
	return wellknown.AnnProvisionedBy, pv.Annotations[wellknown.AnnProvisionedBy]
}

// Annotations returns the annotations that a cache must keep for all functions except HasProof.
func Annotations() []string { return []string{wellknown.AnnProvisionedBy, wellknown.AnnMigratedTo} }

// withPrefix returns the change that puts the shield before the PV's provisioner.
func withPrefix(pv *corev1.PersistentVolume) Change {
	return Change{wellknown.AnnProvisionedBy: new(wellknown.ShieldPrefix + Provisioner(pv))}
}

// withoutPrefix returns the change that restores the annotation as it was before withPrefix.
func withoutPrefix(pv *corev1.PersistentVolume) Change {
	if name, found := LookupProvisioner(pv); found {
		return Change{wellknown.AnnProvisionedBy: &name}
	}
	return Change{wellknown.AnnProvisionedBy: nil}
}
