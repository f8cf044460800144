package workload

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/utils/ptr"
)

// Stand-ins for the fields that a pod gets only when it is created, scheduled or started.
const (
	anyPod  = "any-pod"
	anyNode = "any-node"
	anyIP   = "0.0.0.0"
)

// Environment has the environment variables of a container.
type Environment struct {
	// Missing names the ConfigMaps and keys that do not exist, and without which the container does not start.
	Missing []error

	values map[string]string
	// unknown has the variables that are set to a value that cannot be seen, with the reason.
	unknown map[string]error
	// hidden are the sources of envFrom that cannot be seen.
	hidden []hiddenSource
}

type hiddenSource struct {
	prefix string
	reason error
}

// Lookup returns the value of a variable, which is empty if it is not set. The error says why the value is not known.
func (e *Environment) Lookup(name string) (string, error) {
	if reason := e.unknown[name]; reason != nil {
		return "", fmt.Errorf("the value of %s is not known: %w", name, reason)
	}
	return e.values[name], nil
}

// reference matches $(NAME), and the $$ that escapes one.
var reference = regexp.MustCompile(`\$\$|\$\(([^)]*)\)`)

// Unresolved returns an error if an expanded text still refers to a variable whose value is not known. A variable that
// is not set is no error: the kubelet does not expand it either.
func (e *Environment) Unresolved(text string) error {
	for _, match := range reference.FindAllStringSubmatch(text, -1) {
		name := match[1]
		if _, err := e.Lookup(name); err != nil {
			return err
		}
		for _, source := range e.hidden {
			if name != "" && strings.HasPrefix(name, source.prefix) {
				return fmt.Errorf("the value of %s is not known: %w", name, source.reason)
			}
		}
	}
	return nil
}

func (e *Environment) expand(text string) string {
	return reference.ReplaceAllStringFunc(text, func(match string) string {
		if match == "$$" {
			return "$"
		}
		if value, set := e.values[match[2:len(match)-1]]; set {
			return value
		}
		return match
	})
}

var (
	errNotSet  = errors.New("an optional variable is not set")
	errMissing = errors.New("does not exist")
)

type configMapReader func(name string) (*corev1.ConfigMap, error)

// resolver finds the values of the variables of a pod.
type resolver struct {
	*Environment
	read configMapReader
	pod  *corev1.Pod
}

// readEnvironment follows the kubelet: envFrom comes first, later variables win, and a value can refer to earlier ones.
func readEnvironment(read configMapReader, pod *corev1.Pod, c *corev1.Container) *Environment {
	e := &Environment{values: map[string]string{}, unknown: map[string]error{}}
	r := resolver{Environment: e, read: read, pod: pod}
	for _, source := range c.EnvFrom {
		data, err := r.source(source)
		if err != nil {
			e.hidden = append(e.hidden, hiddenSource{prefix: source.Prefix, reason: err})
			e.noteMissing(err)
		}
		for key, value := range data {
			e.values[source.Prefix+key] = value
		}
	}
	for _, variable := range c.Env {
		switch value, err := r.value(variable); {
		case errors.Is(err, errNotSet):
		case err != nil:
			e.unknown[variable.Name] = err
			delete(e.values, variable.Name)
			e.noteMissing(err)
		default:
			e.values[variable.Name] = value
			delete(e.unknown, variable.Name)
		}
	}
	return e
}

func (e *Environment) noteMissing(err error) {
	if errors.Is(err, errMissing) {
		e.Missing = append(e.Missing, err)
	}
}

func (r resolver) source(source corev1.EnvFromSource) (map[string]string, error) {
	switch {
	case source.ConfigMapRef != nil:
		return r.configMap(source.ConfigMapRef.Name, source.ConfigMapRef.Optional)
	case source.SecretRef != nil:
		return nil, fmt.Errorf("it may be in Secret %s, which is not read", source.SecretRef.Name)
	}
	return nil, errors.New("envFrom has a source of an unknown kind")
}

func (r resolver) value(variable corev1.EnvVar) (string, error) {
	switch from := variable.ValueFrom; {
	case from == nil:
		value := r.expand(variable.Value)
		return value, r.Unresolved(value)
	case from.FieldRef != nil:
		return field(r.pod, from.FieldRef.FieldPath)
	case from.ConfigMapKeyRef != nil:
		return r.configMapKey(from.ConfigMapKeyRef)
	case from.SecretKeyRef != nil:
		return "", fmt.Errorf("it is in Secret %s, which is not read", from.SecretKeyRef.Name)
	}
	return "", errors.New("the kubelet determines it")
}

func (r resolver) configMapKey(ref *corev1.ConfigMapKeySelector) (string, error) {
	data, err := r.configMap(ref.Name, ref.Optional)
	if err != nil {
		return "", err
	}
	if value, found := data[ref.Key]; found {
		return value, nil
	}
	if ptr.Deref(ref.Optional, false) {
		return "", errNotSet
	}
	return "", fmt.Errorf("key %s of ConfigMap %s %w", ref.Key, ref.Name, errMissing)
}

func (r resolver) configMap(name string, optional *bool) (map[string]string, error) {
	object, err := r.read(name)
	switch {
	case err == nil:
		return object.Data, nil
	case !apierrors.IsNotFound(err):
		return nil, fmt.Errorf("read ConfigMap %s: %w", name, err)
	case ptr.Deref(optional, false):
		return map[string]string{}, nil
	}
	return nil, fmt.Errorf("the ConfigMap %s %w", name, errMissing)
}

// field returns a field of the downward API.
func field(pod *corev1.Pod, path string) (string, error) {
	name, key, _ := strings.Cut(strings.TrimSuffix(path, "']"), "['")
	switch name {
	case "metadata.namespace":
		return pod.Namespace, nil
	case "metadata.name":
		return cmp.Or(pod.Name, anyPod), nil
	case "metadata.labels":
		return pod.Labels[key], nil
	case "metadata.annotations":
		return pod.Annotations[key], nil
	case "spec.serviceAccountName":
		return serviceAccount(pod), nil
	case "spec.nodeName":
		return cmp.Or(pod.Spec.NodeName, anyNode), nil
	case "status.podIP":
		return cmp.Or(pod.Status.PodIP, anyIP), nil
	case "status.hostIP":
		return cmp.Or(pod.Status.HostIP, anyIP), nil
	}
	return "", fmt.Errorf("it is the field %s of the pod", path)
}
