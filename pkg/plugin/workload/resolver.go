package workload

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/utils/ptr"
)

// This file finds the values of a container's environment variables in the way that the kubelet does,
// except that it never reads a Secret.

// Placeholders for the fields that a pod gets only when it is created, scheduled or started.
const (
	placeholderPodName  = "any-pod"
	placeholderNodeName = "any-node"
	placeholderIP       = "0.0.0.0"
)

var (
	// errNotSet means that an optional ConfigMap or key does not exist, so the variable is skipped.
	errNotSet = errors.New("an optional variable is not set")
	// errMissing means that a required ConfigMap or key does not exist, so the container cannot start.
	errMissing = errors.New("does not exist")
)

// configMapReader returns the ConfigMap with that name from the pod's namespace.
type configMapReader func(name string) (*corev1.ConfigMap, error)

// resolver builds the Environment of one container of a pod.
type resolver struct {
	env           *Environment
	readConfigMap configMapReader
	pod           *corev1.Pod
	// configMaps has the results of readConfigMap by name.
	configMaps map[string]configMapResult
}

type configMapResult struct {
	configMap *corev1.ConfigMap
	err       error
}

// readEnvironment returns the environment of a container. As in the kubelet, envFrom comes first, a
// later variable overrides an earlier one, and a value can refer to earlier variables. It stops as
// soon as the result is too large.
func readEnvironment(readConfigMap configMapReader, pod *corev1.Pod, container *corev1.Container) *Environment {
	r := resolver{
		env:           &Environment{values: map[string]string{}, unknown: map[string]error{}},
		readConfigMap: readConfigMap,
		pod:           pod,
		configMaps:    map[string]configMapResult{},
	}
	for _, source := range container.EnvFrom {
		r.addSource(source)
	}
	for _, variable := range container.Env {
		if r.env.isTooLarge() {
			break
		}
		r.addVariable(variable)
	}
	return r.env
}

// addSource adds the variables of an entry of envFrom, or notes that the entry cannot be read.
func (r resolver) addSource(source corev1.EnvFromSource) {
	data, err := r.sourceData(source)
	if err != nil {
		r.env.unreadSources = append(r.env.unreadSources, unreadSource{prefix: source.Prefix, reason: err})
		r.noteIfMissing(err)
		return
	}
	for key, value := range data {
		r.env.size += len(source.Prefix) + len(key)
		if r.env.isTooLarge() {
			return
		}
		r.env.values[source.Prefix+key] = value
	}
}

// addVariable sets a variable, or notes that its value is unknown. Either replaces an earlier
// variable of the same name.
func (r resolver) addVariable(variable corev1.EnvVar) {
	r.env.size += len(variable.Name)
	value, err := r.variableValue(variable)
	if errors.Is(err, errNotSet) {
		return // An earlier variable of the same name keeps its value.
	}
	if err != nil {
		r.env.unknown[variable.Name] = err
		delete(r.env.values, variable.Name)
		r.noteIfMissing(err)
		return
	}
	r.env.values[variable.Name] = value
	delete(r.env.unknown, variable.Name)
}

// noteIfMissing adds the error to Environment.Missing if it keeps the container from starting.
func (r resolver) noteIfMissing(err error) {
	if errors.Is(err, errMissing) {
		r.env.Missing = append(r.env.Missing, err)
	}
}

// sourceData returns the keys and values of an entry of envFrom. The error says why they are unknown.
func (r resolver) sourceData(source corev1.EnvFromSource) (map[string]string, error) {
	switch {
	case source.ConfigMapRef != nil:
		return r.configMapData(source.ConfigMapRef.Name, source.ConfigMapRef.Optional)
	case source.SecretRef != nil:
		return nil, fmt.Errorf("it may be in Secret %s, which is not read", source.SecretRef.Name)
	}
	return nil, errors.New("envFrom has a source of an unknown kind")
}

// variableValue returns the value of a variable. The error says why it is unknown, or is errNotSet.
func (r resolver) variableValue(variable corev1.EnvVar) (string, error) {
	from := variable.ValueFrom
	switch {
	case from == nil:
		value := r.env.expand(variable.Value)
		return value, r.env.Unresolved(value)
	case from.FieldRef != nil:
		return downwardAPIField(r.pod, from.FieldRef.FieldPath)
	case from.ConfigMapKeyRef != nil:
		return r.configMapValue(from.ConfigMapKeyRef)
	case from.SecretKeyRef != nil:
		return "", fmt.Errorf("it is in Secret %s, which is not read", from.SecretKeyRef.Name)
	}
	return "", errors.New("the kubelet determines it")
}

// configMapValue returns the value of one key of a ConfigMap.
func (r resolver) configMapValue(ref *corev1.ConfigMapKeySelector) (string, error) {
	data, err := r.configMapData(ref.Name, ref.Optional)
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

// configMapData returns the data of a ConfigMap. An optional one that does not exist counts as empty.
func (r resolver) configMapData(name string, optional *bool) (map[string]string, error) {
	configMap, err := r.configMap(name)
	switch {
	case err == nil:
		return configMap.Data, nil
	case !apierrors.IsNotFound(err):
		return nil, fmt.Errorf("read ConfigMap %s: %w", name, err)
	case ptr.Deref(optional, false):
		return map[string]string{}, nil
	}
	return nil, fmt.Errorf("the ConfigMap %s %w", name, errMissing)
}

// configMap reads a ConfigMap only once, however many variables refer to it.
func (r resolver) configMap(name string) (*corev1.ConfigMap, error) {
	result, isRead := r.configMaps[name]
	if !isRead {
		if len(r.configMaps) == maxSources {
			return nil, fmt.Errorf("the container refers to more than %d ConfigMaps", maxSources)
		}
		result.configMap, result.err = r.readConfigMap(name)
		r.configMaps[name] = result
	}
	return result.configMap, result.err
}

// downwardAPIField returns the field of the pod that a fieldRef selects. It returns an error for a
// field that this package does not support.
func downwardAPIField(pod *corev1.Pod, path string) (string, error) {
	// The path of a label or an annotation has a key, as in metadata.labels['app'].
	field, key, _ := strings.Cut(strings.TrimSuffix(path, "']"), "['")
	switch field {
	case "metadata.namespace":
		return pod.Namespace, nil
	case "metadata.name":
		return cmp.Or(pod.Name, placeholderPodName), nil
	case "metadata.labels":
		return pod.Labels[key], nil
	case "metadata.annotations":
		return pod.Annotations[key], nil
	case "spec.serviceAccountName":
		return AccountOf(pod).Name, nil
	case "spec.nodeName":
		return cmp.Or(pod.Spec.NodeName, placeholderNodeName), nil
	case "status.podIP":
		return cmp.Or(pod.Status.PodIP, placeholderIP), nil
	case "status.hostIP":
		return cmp.Or(pod.Status.HostIP, placeholderIP), nil
	}
	return "", fmt.Errorf("it is the field %s of the pod", path)
}
