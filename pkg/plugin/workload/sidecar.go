package workload

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// programPath is the path of the sidecar's executable in its image.
const programPath = "/csi-provisioner"

// Sidecar is the provisioner of a pod, with the arguments and the environment that its process gets.
type Sidecar struct {
	Pod       *corev1.Pod
	Container *corev1.Container
	// Namespace is the namespace of the pod.
	Namespace string
	// ServiceAccount is the name of the pod's service account.
	ServiceAccount string
	// Args are the arguments without the name of the program, with $(VARIABLES) expanded. References
	// that cannot be resolved stay as they are written; see Environment.Unresolved.
	Args []string
	// Env has the environment variables of the container.
	Env *Environment
}

// Find returns the provisioner of a pod. container is the name of its container, or "" to recognize
// the container automatically. The client reads the ConfigMaps that the environment refers to.
func Find(ctx context.Context, client kubernetes.Interface, pod *corev1.Pod, container string) (*Sidecar, error) {
	return newSidecar(pod, container, func(name string) (*corev1.ConfigMap, error) {
		return client.CoreV1().ConfigMaps(pod.Namespace).Get(ctx, name, metav1.GetOptions{})
	})
}

// AsStarted is like Find, but treats values from ConfigMaps as unknown. A running process keeps the
// values that it started with, even if the ConfigMap has changed since.
func AsStarted(pod *corev1.Pod, container string) (*Sidecar, error) {
	return newSidecar(pod, container, func(string) (*corev1.ConfigMap, error) {
		return nil, errors.New("it may have changed since the container started")
	})
}

// newSidecar implements Find and AsStarted, which differ only in how they read ConfigMaps.
func newSidecar(pod *corev1.Pod, containerName string, readConfigMap configMapReader) (*Sidecar, error) {
	container, err := Container(&pod.Spec, containerName)
	if err != nil {
		return nil, err
	}
	args, err := provisionerArgs(container)
	if err != nil {
		return nil, err
	}
	if len(container.EnvFrom) > maxSources {
		return nil, fmt.Errorf("container %s: %w", container.Name, errTooLarge)
	}

	sidecar := &Sidecar{
		Pod:            pod,
		Container:      container,
		Namespace:      pod.Namespace,
		ServiceAccount: AccountOf(pod).Name,
		Env:            readEnvironment(readConfigMap, pod, container),
	}
	for _, arg := range args {
		sidecar.Args = append(sidecar.Args, sidecar.Env.expand(arg))
	}
	if sidecar.Env.isTooLarge() {
		return nil, fmt.Errorf("container %s: %w", container.Name, errTooLarge)
	}
	return sidecar, nil
}

// provisionerArgs returns the part of the container's command line that follows the name of the
// provisioner. It fails if the container starts a program, such as a shell, that hides that part.
func provisionerArgs(container *corev1.Container) ([]string, error) {
	line := commandLine(container)
	switch {
	case len(container.Command) == 0:
		// The image's entrypoint is the provisioner, so the line consists only of arguments.
		return line, nil
	case Wrapper(container) != "":
		return line[slices.Index(line, programPath)+1:], nil
	case strings.Contains(path.Base(container.Command[0]), "provisioner"):
		return line[1:], nil
	}
	return nil, fmt.Errorf("container %s starts %s, which hides the arguments of the provisioner",
		container.Name, container.Command[0])
}

// Wrapper returns the program through which the container starts the sidecar, or "" if there is
// none. A wrapper may hold the sidecar back, for example until its pod is the leader.
func Wrapper(container *corev1.Container) string {
	sidecarIsArgument := slices.Index(commandLine(container), programPath) > 0
	if len(container.Command) > 0 && sidecarIsArgument {
		return container.Command[0]
	}
	return ""
}

// MayBeEmbedded reports whether the container may run another program, such as a driver, that has the
// sidecar built in.
func (s *Sidecar) MayBeEmbedded() bool {
	container := s.Container
	if len(container.Command) > 0 {
		return Wrapper(container) == "" && !slices.Contains(usualNames, path.Base(container.Command[0]))
	}

	// A registry may rename the image. A standalone sidecar is then recognized by its usual container
	// name, and by another container in the pod, which is the driver.
	looksStandalone := slices.Contains(usualNames, container.Name) && len(Running(&s.Pod.Spec)) > 1
	return !hasUsualImage(container) && !looksStandalone
}

// User returns the user name under which the API server knows the sidecar's service account.
func (s *Sidecar) User() string {
	return s.account().user()
}

// May asks the API server, with a SubjectAccessReview, whether the sidecar's service account has a
// permission.
func (s *Sidecar) May(
	ctx context.Context, client kubernetes.Interface, permission authorizationv1.ResourceAttributes,
) (bool, error) {
	return s.account().May(ctx, client, permission)
}

func (s *Sidecar) account() Account {
	return Account{Namespace: s.Namespace, Name: s.ServiceAccount}
}
