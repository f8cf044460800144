package workload

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// This file recognizes the provisioner among the containers of a pod. Nothing marks that container,
// so it is recognized by its image, its name and its arguments.

// ErrNoSidecar means that no container of a pod looks like a provisioner.
var ErrNoSidecar = errors.New("no container looks like csi-provisioner")

// usualNames are the usual names of the sidecar's container and of its executable.
var usualNames = []string{"csi-provisioner", "external-provisioner"}

// These patterns apply to the last path element of an image's name.
var (
	// officialImage matches the same images as deploy/swap/steps/find.yaml does.
	officialImage = regexp.MustCompile(`(^|sig-storage-)(csi|external|ose-csi-external)-provisioner(-rhel\d+)?(:|@|$)`)
	// externalProvisionerImage does not match nfs-subdir-external-provisioner, which has nothing to do
	// with CSI.
	externalProvisionerImage = regexp.MustCompile(`(^|csi-)external-provisioner`)
)

// Running returns the containers that run as long as the pod does: the regular containers, and the
// init containers with the restart policy Always.
func Running(spec *corev1.PodSpec) []corev1.Container {
	containers := slices.Clone(spec.Containers)
	for _, container := range spec.InitContainers {
		if container.RestartPolicy != nil && *container.RestartPolicy == corev1.ContainerRestartPolicyAlways {
			containers = append(containers, container)
		}
	}
	return containers
}

// Container returns the container with that name. If the name is empty, it returns the container that
// looks most like a provisioner, and fails unless there is exactly one.
func Container(spec *corev1.PodSpec, name string) (*corev1.Container, error) {
	containers := Running(spec)
	if name != "" {
		i := slices.IndexFunc(containers, func(c corev1.Container) bool { return c.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("there is no container %s", name)
		}
		return &containers[i], nil
	}

	candidates := likeliestProvisioners(containers)
	switch len(candidates) {
	case 0:
		return nil, ErrNoSidecar
	case 1:
		return candidates[0], nil
	}
	names := strings.Join(containerNames(candidates), ", ")
	return nil, fmt.Errorf("several containers look like csi-provisioner (%s)", names)
}

// maxContainers is far more than the pod of any driver has. Without it, one small object of a tenant
// could have thousands of sidecars, each of which is inspected.
const maxContainers = 64

// Sidecars returns the containers that run a provisioner. A pod that serves several drivers has one
// for each. The result is empty if there is none, or if the candidates cannot be told from a driver.
func Sidecars(spec *corev1.PodSpec) []*corev1.Container {
	containers := Running(spec)
	if len(containers) > maxContainers {
		return nil
	}
	candidates := likeliestProvisioners(containers)
	if len(candidates) <= 1 {
		return candidates
	}

	// The image of a driver may have "csi-provisioner" in its name too, so several candidates are
	// accepted only if there is further evidence for each.
	for _, candidate := range candidates {
		hasOfficialImage := officialImage.MatchString(path.Base(candidate.Image))
		isLikeFirst := candidate.Image == candidates[0].Image && hasCSIAddressFlag(candidate)
		if !hasOfficialImage && !isLikeFirst {
			return nil
		}
	}
	return candidates
}

// resemblance says how much a container looks like a provisioner. A higher value is stronger evidence.
type resemblance int

const (
	noResemblance resemblance = iota
	resemblesByArguments
	resemblesByName
	resemblesByImage
)

// likeliestProvisioners returns the containers with the highest resemblance to a provisioner. It
// returns none if no container has any.
func likeliestProvisioners(containers []corev1.Container) []*corev1.Container {
	var likeliest []*corev1.Container
	highest := resemblesByArguments // This is the least that qualifies a container.
	for i := range containers {
		container := &containers[i]
		level := resemblanceOf(container)
		switch {
		case level > highest:
			highest = level
			likeliest = []*corev1.Container{container}
		case level == highest:
			likeliest = append(likeliest, container)
		}
	}
	return likeliest
}

// resemblanceOf returns the strongest sign that the container runs a provisioner.
func resemblanceOf(container *corev1.Container) resemblance {
	if hasUsualImage(container) {
		return resemblesByImage
	}
	if slices.Contains(usualNames, container.Name) {
		return resemblesByName
	}

	// The word "provisioner" alone is not enough, because drivers and proxies for metrics have it in
	// their names too.
	mentionsProvisioner := strings.Contains(container.Name+" "+path.Base(container.Image), "provisioner")
	if mentionsProvisioner && hasCSIAddressFlag(container) {
		return resemblesByArguments
	}
	return noResemblance
}

// hasUsualImage reports whether the container's image is named like that of a provisioner.
func hasUsualImage(container *corev1.Container) bool {
	image := path.Base(container.Image)
	return strings.Contains(image, "csi-provisioner") || externalProvisionerImage.MatchString(image)
}

// hasCSIAddressFlag reports whether the container is given the address of a driver's socket.
func hasCSIAddressFlag(container *corev1.Container) bool {
	return strings.Contains(strings.Join(commandLine(container), " "), "csi-address")
}

// commandLine returns the container's command followed by its arguments, in a new slice.
func commandLine(container *corev1.Container) []string {
	return slices.Concat(container.Command, container.Args)
}

func containerNames(containers []*corev1.Container) []string {
	var names []string
	for _, container := range containers {
		names = append(names, container.Name)
	}
	return names
}

// PortOf returns the number of a port, which may be given by the name that the container declares for
// it. A name that the container does not declare is returned as it is.
func PortOf(container *corev1.Container, port intstr.IntOrString) string {
	for _, declared := range container.Ports {
		if port.Type == intstr.String && declared.Name == port.StrVal {
			number := intstr.FromInt32(declared.ContainerPort)
			return number.String()
		}
	}
	return port.String()
}
