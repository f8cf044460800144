package workload

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/election"
)

// Driver returns which of the cluster's drivers the workload serves, and the evidence for it. Only the driver's socket
// would tell for certain. leaseNamespace is that of the sidecar's leader lease.
func (w *Workload) Driver(
	ctx context.Context, client kubernetes.Interface, leaseNamespace string,
) (name, evidence string, err error) {
	drivers, listErr := listDrivers(ctx, client)
	led, leaseErr := w.leads(ctx, client, leaseNamespace, drivers)
	named := drivers.Intersection(words(&w.Pod.Spec))
	switch {
	case len(led) == 1:
		return led[0], "one of the pods holds its leader lease", nil
	case len(named) == 1:
		return sets.List(named)[0], "the pod spec names it", nil
	case listErr != nil:
		return "", "", listErr
	case len(drivers) == 1:
		return sets.List(drivers)[0], "the cluster has no other", nil
	case len(drivers) == 0:
		return "", "", errors.New("no CSIDriver object and no StorageClass names a driver")
	case leaseErr != nil:
		return "", "", leaseErr
	}
	return "", "", fmt.Errorf("it may be any of %s", strings.Join(sets.List(drivers), ", "))
}

// listDrivers returns the drivers of StorageClasses and CSIDriver objects; with an error, those that it has found.
func listDrivers(ctx context.Context, client kubernetes.Interface) (sets.Set[string], error) {
	drivers := sets.New[string]()
	classes, err := client.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	if err != nil {
		return drivers, err
	}
	for _, class := range classes.Items {
		if !strings.Contains(class.Provisioner, "/") { // which no name of a CSI driver has
			drivers.Insert(class.Provisioner)
		}
	}
	objects, err := client.StorageV1().CSIDrivers().List(ctx, metav1.ListOptions{})
	if err != nil {
		return drivers, err
	}
	for _, object := range objects.Items {
		drivers.Insert(object.Name)
	}
	return drivers, nil
}

// leads returns the drivers whose leader lease a pod of the workload holds.
func (w *Workload) leads(
	ctx context.Context, client kubernetes.Interface, namespace string, drivers sets.Set[string],
) ([]string, error) {
	pods, err := w.Pods(ctx, client)
	if err != nil || len(pods) == 0 {
		return nil, err
	}
	var led []string
	for driver := range drivers {
		lease, err := client.CoordinationV1().Leases(namespace).Get(ctx, election.LeaseName(driver), metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		holder := ptr.Deref(lease.Spec.HolderIdentity, "")
		if slices.ContainsFunc(pods, func(pod corev1.Pod) bool { return Holds(&pod, holder) }) {
			led = append(led, driver)
		}
	}
	return led, nil
}

var word = regexp.MustCompile(`[\w.-]+`)

// words returns the words of the arguments, variables and host paths of a pod.
func words(spec *corev1.PodSpec) sets.Set[string] {
	var texts []string
	for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
		texts = slices.Concat(texts, c.Command, c.Args)
		for _, variable := range c.Env {
			texts = append(texts, variable.Value)
		}
	}
	for _, volume := range spec.Volumes {
		if volume.HostPath != nil {
			texts = append(texts, volume.HostPath.Path)
		}
	}
	return sets.New(word.FindAllString(strings.Join(texts, " "), -1)...)
}
