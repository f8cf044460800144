package retention

import (
	"cmp"
	"slices"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// domain is the prefix of all our annotations.
const domain = "provisioner.storage.kubernetes.io"

// setting is an annotation that users write.
type setting struct {
	key string
	// stem is the part of its name that a wrong name most likely has too.
	stem string
}

var settings = []setting{
	{wellknown.AnnDeleteDelay, "delay"},
	{wellknown.AnnRebind, "bind"},
	{wellknown.AnnTemporaryOwners, "owner"},
}

// readElsewhere has the annotations that the manual shows on other objects than classes and claims.
var readElsewhere = map[string]string{
	wellknown.AnnTemporary:       "PersistentVolumes",
	wellknown.AnnDeletionBegun:   "PersistentVolumes",
	wellknown.AnnDirectory:       "PersistentVolumes",
	wellknown.AnnForgetOperation: "the Leases of operations",
}

// recognize reports whether the key is addressed to this program, and returns the setting that it stands for, if any.
func recognize(key string, where place) (meant string, ours bool) {
	prefix, name, hasPrefix := strings.Cut(strings.ToLower(key), "/")
	if !hasPrefix || prefix == "storage.kubernetes.io" || prefix == "provisioner.kubernetes.io" {
		// Others may use these too, so only an annotation with the very name counts. Such parameters are the driver's.
		i := slices.IndexFunc(settings, func(s setting) bool { return s.name() == cmp.Or(name, key) })
		if i < 0 || where != annotation {
			return "", false
		}
		return settings[i].key, true
	}
	if !resemblesDomain(prefix) {
		return "", false
	}
	for _, s := range settings {
		if strings.Contains(name, s.stem) || WithinTypo(name, s.name()) {
			return s.key, true
		}
	}
	// Earlier releases wrote that marker on claims themselves.
	return "", prefix == domain && key != wellknown.AnnProvisioningInProgress
}

func (s setting) name() string { return strings.TrimPrefix(s.key, domain+"/") }

// resemblesDomain reports whether the prefix is ours, perhaps abbreviated or with a typo.
func resemblesDomain(prefix string) bool {
	prefix = strings.Replace(prefix, ".k8s.", ".kubernetes.", 1)
	return WithinTypo(prefix, domain)
}

// WithinTypo reports whether a and b differ in at most two adjacent characters.
func WithinTypo(a, b string) bool {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	return len(a) <= 2 && len(b) <= 2
}
