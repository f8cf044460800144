package waits

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file suggests what the user may have meant by a name that refers to no object.

// mayBeTypo reports whether one name may have been typed for the other.
func mayBeTypo(a, b string) bool {
	const minLength = 3
	if min(len(a), len(b)) < minLength || a[0] != b[0] {
		return false
	}

	// Names that differ only in their final number, like those of replicas, are meant to differ.
	const digits = "0123456789"
	if strings.TrimRight(a, digits) == strings.TrimRight(b, digits) {
		return false
	}

	differInSuffix := strings.HasPrefix(a, b+"-") || strings.HasPrefix(b, a+"-")
	return retention.WithinTypo(a, b) || differInSuffix
}

// describeSimilar says which of the existing names of a kind resemble the missing name. It returns ""
// if none does.
func describeSimilar(kind, missing string, existing []string) string {
	similar := lists.Filter(existing, func(name string) bool { return mayBeTypo(missing, name) })
	if len(similar) == 0 {
		return ""
	}
	return fmt.Sprintf("%s %s has a similar name", kind, Enumerate(similar, " or "))
}

// SimilarClaims names the PVCs of the same namespace that resemble a missing PVC, or returns "".
func (c *Cluster) SimilarClaims(missing types.NamespacedName) string {
	var names []string
	for key := range c.Claims.bestEffort() {
		if key.Namespace == missing.Namespace {
			names = append(names, key.Name)
		}
	}
	return describeSimilar("PVC", missing.Name, names)
}

// describeMisspellings names the pods that may have misspelled the name of this PVC, or returns "".
func (c *Cluster) describeMisspellings(claim *corev1.PersistentVolumeClaim) string {
	var clauses []string
	for _, key := range c.misspellingsOf(KeyOf(claim)) {
		pod := lists.Filter(c.TroubledPods.bestEffort()[key], awaitsStart)[0]
		clause := fmt.Sprintf("pod %s is waiting for PVC %s, which does not exist", pod.Name, Quote(key.Name))
		clauses = append(clauses, clause)
	}
	return Enumerate(clauses, "; ")
}

// misspellingsOf returns the sorted names of the missing PVCs that a pod is waiting for, and that
// resemble the given name.
func (c *Cluster) misspellingsOf(intended types.NamespacedName) []types.NamespacedName {
	var misspellings []types.NamespacedName
	for key, pods := range c.TroubledPods.bestEffort() {
		if key.Namespace != intended.Namespace || !slices.ContainsFunc(pods, awaitsStart) {
			continue
		}
		if mayBeTypo(key.Name, intended.Name) && c.isClaimMissing(key.Namespace, key.Name) {
			misspellings = append(misspellings, key)
		}
	}
	slices.SortFunc(misspellings, compareKeys)
	return misspellings
}

// suggestPVs names the unbound PersistentVolumes that resemble a missing one, or returns "".
func (c *Cluster) suggestPVs(missing string) string {
	var names []string
	for _, pv := range c.unboundPVs() {
		names = append(names, pv.Name)
	}
	return describeSimilar("PersistentVolume", missing, names)
}

// isMisspelledClass reports whether no StorageClass has this name, but one has a similar name.
func (c *Cluster) isMisspelledClass(name string) bool {
	if c.Classes[name] != nil {
		return false
	}
	for existing := range c.Classes {
		if mayBeTypo(name, existing) {
			return true
		}
	}
	return false
}

// suggestClass says which StorageClass may be meant for a PVC that names none, or names one that
// doesn't exist. It returns "" if that depends on classes that could not be read.
func (c *Cluster) suggestClass(claim *corev1.PersistentVolumeClaim) string {
	wanted := volume.ClassName(claim)
	if wanted == "" && claim.Spec.StorageClassName != nil {
		return `storageClassName: "" turns off provisioning and the default class, ` +
			"so the PVC needs a PersistentVolume without a class"
	}
	if c.Classes == nil {
		return ""
	}
	if len(c.Classes) == 0 {
		return "the cluster has no StorageClass"
	}

	names := slices.Sorted(maps.Keys(c.Classes))
	if similar := describeSimilar("StorageClass", wanted, names); similar != "" {
		return similar
	}
	existing := "the StorageClasses are " + Enumerate(names, ", ")
	if wanted != "" || c.Classes.Default() != "" {
		return existing
	}

	// The PVC relies on a default class, and there is none.
	for _, name := range names {
		if mistake := describeMistypedDefault(name, c.Classes[name].Annotations); mistake != "" {
			return mistake
		}
	}
	return joinClauses("no StorageClass is the default (annotation "+annDefaultClass+")", existing)
}

// annDefaultClass is the annotation that makes a StorageClass the default.
const annDefaultClass = "storageclass.kubernetes.io/is-default-class"

// describeMistypedDefault points out an annotation that was probably meant to make the class the
// default, but has a wrong key or value. It returns "" if the class has no such annotation.
func describeMistypedDefault(className string, annotations map[string]string) string {
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		if strings.Contains(key, "default-class") && annotations[key] != "false" {
			return fmt.Sprintf(`no StorageClass is the default: %s has the annotation %s: %q instead of %s: "true"`,
				className, key, Quote(annotations[key]), annDefaultClass)
		}
	}
	return ""
}
