package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/kubernetes"
)

// ErrNoSidecar means that no container of a pod looks like a provisioner.
var ErrNoSidecar = errors.New("no container looks like csi-provisioner")

// Sidecar is the provisioner of a pod.
type Sidecar struct {
	Pod       *corev1.Pod
	Container *corev1.Container
	// Namespace and ServiceAccount are those of the pod.
	Namespace, ServiceAccount string
	// Args are the arguments without the name of the program, with $(VARIABLES) expanded. References that cannot be
	// resolved stay as they are written, see Environment.Unresolved.
	Args []string
	Env  *Environment
}

// Find returns the provisioner of a pod. container is its name, or empty to recognize it. The client reads the
// ConfigMaps that its environment refers to.
func Find(ctx context.Context, client kubernetes.Interface, pod *corev1.Pod, container string) (*Sidecar, error) {
	return find(pod, container, func(name string) (*corev1.ConfigMap, error) {
		return client.CoreV1().ConfigMaps(pod.Namespace).Get(ctx, name, metav1.GetOptions{})
	})
}

// AsStarted is like Find, but treats values from ConfigMaps as unknown. A process keeps the values that it started with.
func AsStarted(pod *corev1.Pod, container string) (*Sidecar, error) {
	return find(pod, container, func(string) (*corev1.ConfigMap, error) {
		return nil, errors.New("it may have changed since the container started")
	})
}

func find(pod *corev1.Pod, container string, read configMapReader) (*Sidecar, error) {
	c, err := Container(&pod.Spec, container)
	if err != nil {
		return nil, err
	}
	args := slices.Concat(c.Command, c.Args)
	switch {
	case len(c.Command) == 0:
	case Wrapper(c) != "":
		args = args[slices.Index(args, program)+1:]
	case strings.Contains(path.Base(c.Command[0]), "provisioner"):
		args = args[1:]
	default:
		return nil, fmt.Errorf("container %s starts %s, which hides the arguments of the provisioner", c.Name, c.Command[0])
	}
	s := &Sidecar{
		Pod: pod, Container: c, Namespace: pod.Namespace, ServiceAccount: serviceAccount(pod),
		Env: readEnvironment(read, pod, c),
	}
	for _, arg := range args {
		s.Args = append(s.Args, s.Env.expand(arg))
	}
	return s, nil
}

// program is the path of the sidecar in its image.
const program = "/csi-provisioner"

// Wrapper returns the program through which the container starts the sidecar, "" for none. A wrapper may hold the
// sidecar back, for example until its pod is the leader.
func Wrapper(c *corev1.Container) string {
	if len(c.Command) == 0 || slices.Index(slices.Concat(c.Command, c.Args), program) <= 0 {
		return ""
	}
	return c.Command[0]
}

func serviceAccount(pod *corev1.Pod) string { return cmp.Or(pod.Spec.ServiceAccountName, "default") }

// MayBeEmbedded reports whether the container may run another program, such as a driver, with the sidecar inside.
func (s *Sidecar) MayBeEmbedded() bool {
	c := s.Container
	if len(c.Command) > 0 {
		return Wrapper(c) == "" && !slices.Contains(usualNames, path.Base(c.Command[0]))
	}
	// A registry may rename the image. The usual name beside another container, the driver, is then the sign.
	besideDriver := slices.Contains(usualNames, c.Name) && len(Running(&s.Pod.Spec)) > 1
	return !hasUsualImage(c) && !besideDriver
}

// User returns the name under which the API server knows the service account of the sidecar.
func (s *Sidecar) User() string {
	return "system:serviceaccount:" + s.Namespace + ":" + s.ServiceAccount
}

// May asks with a SubjectAccessReview whether the service account of the sidecar has a right.
func (s *Sidecar) May(ctx context.Context, client kubernetes.Interface, right authorizationv1.ResourceAttributes) (bool, error) {
	answer, err := client.AuthorizationV1().SubjectAccessReviews().Create(ctx, &authorizationv1.SubjectAccessReview{
		Spec: authorizationv1.SubjectAccessReviewSpec{
			ResourceAttributes: &right,
			User:               s.User(),
			Groups:             []string{"system:serviceaccounts", "system:serviceaccounts:" + s.Namespace, "system:authenticated"},
		},
	}, metav1.CreateOptions{})
	return err == nil && answer.Status.Allowed, err
}

// Running returns the containers that run as long as the pod does.
func Running(spec *corev1.PodSpec) []corev1.Container {
	all := slices.Clone(spec.Containers)
	for _, c := range spec.InitContainers {
		if c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways {
			all = append(all, c)
		}
	}
	return all
}

// Container returns the container with that name or, without a name, the one that looks most like a provisioner.
func Container(spec *corev1.PodSpec, name string) (*corev1.Container, error) {
	all := Running(spec)
	if name != "" {
		i := slices.IndexFunc(all, func(c corev1.Container) bool { return c.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("there is no container %s", name)
		}
		return &all[i], nil
	}
	best := likeliest(all)
	switch len(best) {
	case 0:
		return nil, ErrNoSidecar
	case 1:
		return best[0], nil
	}
	var names []string
	for _, c := range best {
		names = append(names, c.Name)
	}
	return nil, fmt.Errorf("several containers look like csi-provisioner (%s)", strings.Join(names, ", "))
}

// Sidecars returns the containers that run a provisioner. A pod that serves several drivers has one for each.
func Sidecars(spec *corev1.PodSpec) []*corev1.Container {
	best := likeliest(Running(spec))
	isDoubtful := func(c *corev1.Container) bool { // The image of a driver may have "csi-provisioner" in its name too.
		isTwin := c.Image == best[0].Image && callsDriver(c)
		return !officialImage.MatchString(path.Base(c.Image)) && !isTwin
	}
	if len(best) > 1 && slices.ContainsFunc(best, isDoubtful) {
		return nil
	}
	return best
}

// likeliest returns the containers that look most like a provisioner.
func likeliest(all []corev1.Container) (best []*corev1.Container) {
	highest := 1
	for i := range all {
		switch rank := likeness(&all[i]); {
		case rank > highest:
			highest, best = rank, []*corev1.Container{&all[i]}
		case rank == highest:
			best = append(best, &all[i])
		}
	}
	return best
}

// officialImage matches the last element of the image's name, as deploy/swap/steps/find.yaml does.
var officialImage = regexp.MustCompile(`(^|sig-storage-)(csi|external|ose-csi-external)-provisioner(-rhel\d+)?(:|@|$)`)

// externalImage does not match nfs-subdir-external-provisioner, which has nothing to do with CSI.
var externalImage = regexp.MustCompile(`(^|csi-)external-provisioner`)

func hasUsualImage(c *corev1.Container) bool {
	image := path.Base(c.Image)
	return strings.Contains(image, "csi-provisioner") || externalImage.MatchString(image)
}

// usualNames are those of the sidecar's container and of its program.
var usualNames = []string{"csi-provisioner", "external-provisioner"}

// likeness ranks containers; 0 is no provisioner. The word "provisioner" alone is not enough, because drivers and
// proxies for metrics have it in their names too.
func likeness(c *corev1.Container) int {
	switch {
	case hasUsualImage(c):
		return 3
	case slices.Contains(usualNames, c.Name):
		return 2
	case callsDriver(c) && strings.Contains(c.Name+" "+path.Base(c.Image), "provisioner"):
		return 1
	}
	return 0
}

func callsDriver(c *corev1.Container) bool {
	return strings.Contains(strings.Join(slices.Concat(c.Command, c.Args), " "), "csi-address")
}

// PortOf returns the number of a port, which may be given by its name in the container.
func PortOf(c *corev1.Container, port intstr.IntOrString) string {
	for _, p := range c.Ports {
		if port.Type == intstr.String && p.Name == port.StrVal {
			named := intstr.FromInt32(p.ContainerPort)
			return named.String()
		}
	}
	return port.String()
}
