package waits

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// resembles reports whether one name may have been typed for the other. Names that differ only in
// their final number, like those of replicas, are meant to differ.
func resembles(a, b string) bool {
	const digits, shortest = "0123456789", 3
	if min(len(a), len(b)) < shortest || a[0] != b[0] || strings.TrimRight(a, digits) == strings.TrimRight(b, digits) {
		return false
	}
	return retention.WithinTypo(a, b) || strings.HasPrefix(a, b+"-") || strings.HasPrefix(b, a+"-")
}

// similar names the objects of a kind that resemble a missing one, or returns "".
func similar(kind, missing string, names []string) string {
	names = filter(names, func(name string) bool { return resembles(missing, name) })
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("%s %s has a similar name", kind, Enumerate(names, " or "))
}

// SimilarClaims names the PVCs of the same namespace that resemble a missing one, or returns "".
func (c *Cluster) SimilarClaims(missing types.NamespacedName) string {
	var names []string
	for key := range c.Claims.seen() {
		if key.Namespace == missing.Namespace {
			names = append(names, key.Name)
		}
	}
	return similar("PVC", missing.Name, names)
}

// misspellings names the pods that wait for a missing PVC whose name resembles that of this one.
func (c *Cluster) misspellings(claim *corev1.PersistentVolumeClaim) string {
	var all []string
	for _, key := range c.misspelledClaims(KeyOf(claim)) {
		pod := c.TroubledPods.seen()[key][0]
		all = append(all, fmt.Sprintf("pod %s is waiting for PVC %s, which does not exist", pod.Name, Quote(key.Name)))
	}
	return Enumerate(all, "; ")
}

// misspelledClaims returns the sorted names of those missing PVCs.
func (c *Cluster) misspelledClaims(meant types.NamespacedName) (all []types.NamespacedName) {
	for key, pods := range c.TroubledPods.seen() {
		if key.Namespace != meant.Namespace || !awaitsStart(pods[0]) || !resembles(key.Name, meant.Name) {
			continue
		}
		if _, isMissing := c.claim(key.Namespace, key.Name); isMissing {
			all = append(all, key)
		}
	}
	slices.SortFunc(all, compareKeys)
	return all
}

// similarPVs names the unbound PersistentVolumes that resemble a missing one, or returns "".
func (c *Cluster) similarPVs(missing string) string {
	var names []string
	for _, pv := range c.unboundPVs() {
		names = append(names, pv.Name)
	}
	return similar("PersistentVolume", missing, names)
}

// otherClasses says which StorageClass a PVC that has none may be meant to have, or returns "".
func (c *Cluster) otherClasses(claim *corev1.PersistentVolumeClaim) string {
	wanted := volume.ClassName(claim)
	names := slices.Sorted(maps.Keys(c.Classes))
	existing := "the StorageClasses are " + Enumerate(names, ", ")
	switch near := similar("StorageClass", wanted, names); {
	case wanted == "" && claim.Spec.StorageClassName != nil:
		return `storageClassName: "" turns off provisioning and the default class, so the PVC needs a PersistentVolume without a class`
	case c.Classes == nil:
		return ""
	case len(names) == 0:
		return "the cluster has no StorageClass"
	case near != "":
		return near
	case wanted != "", c.Classes.Default() != "":
		return existing
	}

	const annotation = "storageclass.kubernetes.io/is-default-class"
	for _, name := range names {
		annotations := c.Classes[name].Annotations
		for _, key := range slices.Sorted(maps.Keys(annotations)) {
			if strings.Contains(key, "default-class") && annotations[key] != "false" {
				return fmt.Sprintf(`no StorageClass is the default: %s has the annotation %s: %q instead of %s: "true"`,
					name, key, Quote(annotations[key]), annotation)
			}
		}
	}
	return clauses("no StorageClass is the default (annotation "+annotation+")", existing)
}
