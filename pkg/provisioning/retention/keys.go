package retention

// This file recognizes the keys of annotations, labels and parameters that a user has meant for
// this program, even if they are misspelled.

import (
	"slices"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// domain is the prefix of all annotations of this program.
const domain = "provisioner.storage.kubernetes.io"

// sharedDomains are prefixes that a user may write in place of domain, but that other programs may
// use too.
var sharedDomains = []string{"storage.kubernetes.io", "provisioner.kubernetes.io"}

// setting is an annotation with which users configure this program.
type setting struct {
	key string
	// stem is the part of the name that a misremembered name most likely has too.
	stem string
}

// name returns the key without the domain.
func (s setting) name() string { return strings.TrimPrefix(s.key, domain+"/") }

var settings = []setting{
	{key: wellknown.AnnDeleteDelay, stem: "delay"},
	{key: wellknown.AnnRebind, stem: "bind"},
	{key: wellknown.AnnTemporaryOwners, stem: "owner"},
}

// annotationsOfOtherObjects has the annotations that the manual describes for objects other than
// StorageClasses and PVCs. Each value names the objects from which the annotation is read.
var annotationsOfOtherObjects = map[string]string{
	wellknown.AnnTemporary:       "PersistentVolumes",
	wellknown.AnnDeletionBegun:   "PersistentVolumes",
	wellknown.AnnDeletionSent:    "PersistentVolumes",
	wellknown.AnnDirectory:       "PersistentVolumes",
	wellknown.AnnForgetOperation: "the Leases of operations",
}

// recognizeKey reports whether a key is meant for this program. intendedKey is the correct key of
// the setting that the user has probably meant, and is empty if the key resembles no setting.
func recognizeKey(key string, where location) (intendedKey string, isForThisProgram bool) {
	prefix, name, hasPrefix := strings.Cut(strings.ToLower(key), "/")
	switch {
	case !hasPrefix:
		return recognizeExactName(key, where)
	case slices.Contains(sharedDomains, prefix):
		return recognizeExactName(name, where)
	case !resemblesDomain(prefix):
		return "", false
	}

	for _, s := range settings {
		if strings.Contains(name, s.stem) || WithinTypo(name, s.name()) {
			return s.key, true
		}
	}
	if key == wellknown.AnnProvisioningInProgress {
		return "", false // Earlier releases wrote this marker on PVCs, so it is no mistake of the user.
	}
	return "", prefix == domain
}

// recognizeExactName is recognizeKey for a key that might belong to another program, because it has
// no prefix or a shared one. Such a key counts only if it is an annotation with the exact name of a
// setting. A parameter with such a key belongs to the driver.
func recognizeExactName(name string, where location) (intendedKey string, isForThisProgram bool) {
	if where != inAnnotations {
		return "", false
	}
	for _, s := range settings {
		if s.name() == name {
			return s.key, true
		}
	}
	return "", false
}

// resemblesDomain reports whether the prefix is domain, perhaps abbreviated or with a typo.
func resemblesDomain(prefix string) bool {
	unabbreviated := strings.Replace(prefix, ".k8s.", ".kubernetes.", 1)
	return WithinTypo(unabbreviated, domain)
}

// WithinTypo reports whether a and b differ in at most two adjacent characters.
func WithinTypo(a, b string) bool {
	// Strip the common prefix and the common suffix. What remains is the difference.
	for a != "" && b != "" && a[0] == b[0] {
		a = a[1:]
		b = b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a = a[:len(a)-1]
		b = b[:len(b)-1]
	}
	return len(a) <= 2 && len(b) <= 2
}
