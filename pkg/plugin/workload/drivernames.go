package workload

import (
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
)

// This file searches a pod spec for the names of CSI drivers. A sidecar has no flag that names its
// driver, but the name often appears in an argument, an environment variable or a host path.

// wordPattern matches a run of the characters that the name of a driver can have.
var wordPattern = regexp.MustCompile(`[\w.-]+`)

// Names returns those of the drivers that appear in the workload's pod spec.
func (w *Workload) Names(drivers sets.Set[string]) sets.Set[string] {
	return drivers.Intersection(sets.New(wordsInPodSpec(&w.Pod.Spec)...))
}

// NamedBy returns those of the drivers that appear in the arguments or the environment variables of
// one container.
func NamedBy(container *corev1.Container, drivers sets.Set[string]) sets.Set[string] {
	return drivers.Intersection(sets.New(wordsInContainer(container)...))
}

// DriversWithLease returns the possible names of the driver whose leader Lease has the given name.
// The result is empty if the driver's name cannot be recovered.
func (w *Workload) DriversWithLease(leaseName string) []string {
	// The name of a Lease has a "-" for each character of the driver's name that is not a letter or
	// digit. So the Lease "csi-example-com" may belong to "csi.example.com" or to "csi-example.com".
	// Only a name without "-" is certain to be the driver's name unchanged.
	if !strings.Contains(leaseName, "-") {
		return []string{leaseName}
	}

	// Otherwise, the driver's name counts only as the pod spec spells it. A word that merely repeats
	// the name of the Lease does not count.
	var drivers []string
	for _, word := range wordsInPodSpec(&w.Pod.Spec) {
		if word != leaseName && election.LeaseName(word) == leaseName {
			drivers = append(drivers, word)
		}
	}
	return drivers
}

// wordsInPodSpec returns the words of all containers, and those in the paths of hostPath volumes.
func wordsInPodSpec(spec *corev1.PodSpec) []string {
	var words []string
	for _, container := range slices.Concat(spec.InitContainers, spec.Containers) {
		words = append(words, wordsInContainer(&container)...)
	}
	for _, volume := range spec.Volumes {
		if volume.HostPath != nil {
			words = append(words, wordPattern.FindAllString(volume.HostPath.Path, -1)...)
		}
	}
	return words
}

// wordsInContainer returns the words in a container's command line, and in the literal values of its
// environment variables.
func wordsInContainer(container *corev1.Container) []string {
	texts := commandLine(container)
	for _, variable := range container.Env {
		texts = append(texts, variable.Value)
	}
	return wordPattern.FindAllString(strings.Join(texts, " "), -1)
}
