package locate

import (
	"fmt"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// Deployed is a sidecar as it is deployed in the cluster: one container of a workload, which runs
// this program or external-provisioner. A workload with several sidecars has a Deployed for each.
type Deployed struct {
	*workload.Workload
	// Container is the sidecar's container in the workload's pod spec.
	Container *corev1.Container
	// Pods are the workload's pods. Some may be missing if PodsErr is set.
	Pods []*corev1.Pod
	// PodsErr is the error of listing the pods.
	PodsErr error

	// Driver is the driver that the sidecar serves, or "" if that is unknown. Inventory.Assign sets
	// this field and the next four.
	Driver string
	// Evidence tells the user why the sidecar is believed to serve Driver.
	Evidence string
	// Candidates are the drivers that the sidecar may serve, if Driver is unknown.
	Candidates []string
	// Guessed means that nothing ties the sidecar to Driver, except that no other driver is left.
	Guessed bool
	// Lease is set if the sidecar's pods hold or held a leader Lease that belongs to none of the known
	// drivers, and nothing reveals the name of their driver.
	Lease *coordinationv1.Lease
	// leaseAsOf is when Lease was requested.
	leaseAsOf time.Time

	// Options are the sidecar's options, or nil if none can be read.
	Options *options.Sidecar
	// OptionsErr says why some or all of the options are missing.
	OptionsErr error
	// Rights is the review of the sidecar's permissions. It is nil if they were not reviewed, for
	// example because the caller is not allowed to.
	Rights *Rights
	// ReviewTimedOut means that the API server didn't answer the first review in time.
	ReviewTimedOut bool

	// access says whether the sidecar may create PersistentVolumes.
	access access
	// excludedDrivers are never guessed for the sidecar. For a denied one, these are the drivers that
	// have another.
	excludedDrivers sets.Set[string]
	// confirmedByLog is the name of the pod whose log shows that it runs this program, or "".
	// ReadLog sets it.
	confirmedByLog string
}

// sidecarsIn returns the sidecars of a workload, without their pods and options.
func sidecarsIn(w *workload.Workload) []*Deployed {
	var sidecars []*Deployed
	for _, container := range workload.Sidecars(&w.Pod.Spec) {
		sidecars = append(sidecars, &Deployed{Workload: w, Container: container})
	}
	return sidecars
}

// PodsOf returns the sidecars' pods, except for the pods that have ended.
func PodsOf(sidecars []*Deployed) []*corev1.Pod {
	var pods []*corev1.Pod
	for _, sidecar := range sidecars {
		pods = append(pods, sidecar.Pods...)
	}
	return slices.DeleteFunc(pods, workload.HasEnded)
}

// SharesPod reports whether the pod has several sidecars, so that only the name of the container
// tells which one is meant.
func (d *Deployed) SharesPod() bool {
	return len(workload.Sidecars(&d.Pod.Spec)) > 1
}

// String names the workload, and also the container if the pod has several sidecars.
func (d *Deployed) String() string {
	if d.SharesPod() {
		return fmt.Sprintf("%s (container %s)", d.Workload, d.Container.Name)
	}
	return d.Workload.String()
}

// LeaseNamespace returns the namespace of the sidecar's Leases. If the options cannot be read, it
// assumes the namespace of the workload.
func (d *Deployed) LeaseNamespace() string {
	if d.Options == nil {
		return d.Pod.Namespace
	}
	return d.Options.LeaseNamespace()
}

// PerNode reports whether the sidecar runs in node deployment, where each pod serves only its node.
func (d *Deployed) PerNode() bool {
	return d.Options != nil && d.Options.Node.Enabled
}

// usesLeaderElection reports whether the sidecar is known to have leader election enabled.
func (d *Deployed) usesLeaderElection() bool {
	return d.Options != nil && d.Options.Election.Enabled
}

// hasNoPods reports whether the workload is known to have no pods.
func (d *Deployed) hasNoPods() bool {
	return len(d.Pods) == 0 && d.PodsErr == nil
}

// isScaledToZero reports whether the workload has no pods, and is meant to have none.
func (d *Deployed) isScaledToZero() bool {
	return d.hasNoPods() && d.Replicas != nil && *d.Replicas == 0
}

// mayUseLease reports whether the sidecar may be the one that holds a Lease in that namespace.
func (d *Deployed) mayUseLease(namespace, holder string) bool {
	if d.LeaseNamespace() == namespace {
		return true
	}

	// An argument that can't be read may name another namespace for the Leases.
	isHolder := func(pod *corev1.Pod) bool { return workload.Holds(pod, holder) }
	return d.OptionsErr != nil && slices.ContainsFunc(d.Pods, isHolder)
}

// HasStoppingPod reports whether a pod is terminating. Without leader election, such a pod keeps
// working until it exits.
func (d *Deployed) HasStoppingPod() bool {
	return slices.ContainsFunc(d.Pods, func(pod *corev1.Pod) bool {
		return pod.DeletionTimestamp != nil && !workload.HasEnded(pod)
	})
}

// isRollingOut reports whether the workload still has pods of an earlier template.
func (d *Deployed) isRollingOut() bool {
	// Any time will do, because the time only decides whether a rollout has stalled.
	return d.Rollout(d.Pods, d.Container.Name, time.Time{}).Cause != ""
}

// Fault returns what keeps the sidecar from working in one of its pods.
func (d *Deployed) Fault(pod *corev1.Pod) workload.Fault {
	socket := ""
	if d.Options != nil {
		socket = d.Options.Connection.CSIAddress
	}
	return workload.FaultOf(pod, d.Container.Name, socket)
}

// Images returns the images of the sidecar's container in the pods that have not ended, sorted. If
// there is no such pod, it returns the image in the workload's pod spec.
func (d *Deployed) Images() []string {
	images := sets.New[string]()
	for _, pod := range d.Pods {
		container, err := workload.Container(&pod.Spec, d.Container.Name)
		if err == nil && !workload.HasEnded(pod) {
			images.Insert(container.Image)
		}
	}

	if len(images) == 0 {
		return []string{d.Container.Image}
	}
	return sets.List(images)
}
