package locate

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/election"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// Deployed is a workload with a sidecar, which may be external-provisioner. A workload has one for each of its sidecars.
type Deployed struct {
	*workload.Workload
	Container *corev1.Container
	// With PodsErr, Pods may lack some.
	Pods    []*corev1.Pod
	PodsErr error
	// Driver is the one that it serves, and Evidence says why; see Inventory.Assign. If that is unknown, both are empty,
	// and Candidates has the drivers that it may serve.
	Driver, Evidence string
	Candidates       []string
	// Guessed means that nothing ties the workload to Driver, except that no other driver is left.
	Guessed bool
	// Lease is the leader lease of its pods if nothing tells the name of their driver, which is none of the known ones.
	Lease *coordinationv1.Lease
	// Options are those of the sidecar, nil if none can be read. OptionsErr says why some or all are missing.
	Options    *options.Sidecar
	OptionsErr error
	// Rights are nil if the caller may not review them.
	Rights *Rights

	// loggedBy is the pod whose log shows this program; see ReadLog.
	loggedBy string
}

// Rights are those of a sidecar's service account.
type Rights struct {
	Account string
	// Denied has the missing rights without which nothing is provisioned, and DeniedLeases those on Leases.
	Denied, DeniedLeases []string
}

// sidecarsIn returns the sidecars of a workload.
func sidecarsIn(w *workload.Workload) (all []*Deployed) {
	for _, container := range workload.Sidecars(&w.Pod.Spec) {
		all = append(all, &Deployed{Workload: w, Container: container})
	}
	return all
}

// PodsOf returns the pods of the sidecars that have not ended.
func PodsOf(sidecars []*Deployed) (pods []*corev1.Pod) {
	for _, d := range sidecars {
		pods = append(pods, d.Pods...)
	}
	return slices.DeleteFunc(pods, workload.HasEnded)
}

// SharesPod reports whether the pod has several sidecars, so that only the container tells which one is meant.
func (d *Deployed) SharesPod() bool { return len(workload.Sidecars(&d.Pod.Spec)) > 1 }

// String names the workload, and the container if that is necessary.
func (d *Deployed) String() string {
	if d.SharesPod() {
		return fmt.Sprintf("%s (container %s)", d.Workload, d.Container.Name)
	}
	return d.Workload.String()
}

// Inspect returns the sidecar of one pod.
func (s Survey) Inspect(ctx context.Context, pod *corev1.Pod) (*Deployed, error) {
	container, err := workload.Container(&pod.Spec, "")
	if err != nil {
		return nil, fmt.Errorf("pod %s: %w", pod.Name, err)
	}
	d := &Deployed{Workload: workload.OfPod(pod), Container: container, Pods: []*corev1.Pod{pod}}
	s.inspect(ctx, d)
	return d, nil
}

// inspect reads the options, the permissions and, if necessary, the log.
func (s Survey) inspect(ctx context.Context, d *Deployed) {
	sidecar, err := workload.Find(ctx, s.Client, d.Pod, d.Container.Name)
	if err == nil {
		d.Options, err = s.Caller.OfSidecar(sidecar)
	}
	if d.OptionsErr = err; err != nil {
		return
	}
	d.OptionsErr = errors.Join(d.Options.Unresolved...)
	if !d.Options.OwnKubeconfig && !s.SkipRights {
		d.Rights = s.review(ctx, sidecar, d.LeaseNamespace())
		_ = d.ReadLog(ctx, s.Client) // Without the log the program stays unconfirmed, and check --serving says why.
	}
}

// review asks for the rights that are missing most often; check asks for all. It returns nil if it gets no answer.
func (s Survey) review(ctx context.Context, sidecar *workload.Sidecar, leaseNamespace string) *Rights {
	rights := &Rights{Account: sidecar.Namespace + "/" + sidecar.ServiceAccount}
	for _, right := range []authorizationv1.ResourceAttributes{
		{Verb: "list", Resource: "persistentvolumeclaims"},
		{Verb: "list", Resource: "persistentvolumes"},
		{Verb: "list", Resource: "storageclasses", Group: storagev1.GroupName},
		{Verb: "create", Resource: "persistentvolumes"},
		{Verb: "create", Resource: "leases", Group: coordinationv1.GroupName, Namespace: leaseNamespace},
		{Verb: "update", Resource: "leases", Group: coordinationv1.GroupName, Namespace: leaseNamespace},
	} {
		allowed, err := sidecar.May(ctx, s.Client, right)
		switch {
		case err != nil:
			return nil
		case allowed:
		case right.Resource == "leases":
			rights.DeniedLeases = append(rights.DeniedLeases, right.Verb+" leases")
		default:
			rights.Denied = append(rights.Denied, right.Verb+" "+right.Resource)
		}
	}
	return rights
}

// LeaseNamespace returns the namespace of the sidecar's Leases.
func (d *Deployed) LeaseNamespace() string {
	if d.Options == nil {
		return d.Pod.Namespace
	}
	return d.Options.LeaseNamespace()
}

// Leadership returns who works for the driver of a sidecar whose Driver is unknown.
func (d *Deployed) Leadership(now time.Time) Leadership {
	if d == nil || d.Lease == nil {
		return UnknownDriver
	}
	return LeadershipOf("", d.Lease, nil, nil, now)
}

// PerNode reports whether each pod serves only its node.
func (d *Deployed) PerNode() bool { return d.Options != nil && d.Options.Node.Enabled }

func (d *Deployed) elects() bool { return d.Options != nil && d.Options.Election.Enabled }

func (d *Deployed) hasNoPods() bool { return len(d.Pods) == 0 && d.PodsErr == nil }

// isRollingOut needs no clock, because the time only decides whether a rollout has stalled.
func (d *Deployed) isRollingOut() bool {
	return d.Rollout(d.Pods, d.Container.Name, time.Time{}).Cause != ""
}

// Fault returns what keeps the sidecar of one of the pods from working.
func (d *Deployed) Fault(pod *corev1.Pod) workload.Fault {
	socket := ""
	if d.Options != nil {
		socket = d.Options.Connection.CSIAddress
	}
	return workload.FaultOf(pod, d.Container.Name, socket)
}

// Leaders returns the pod that holds the Lease. If the holder's identity names no pod, it returns all that may hold it.
func (d *Deployed) Leaders(l Leadership) []*corev1.Pod {
	anonymous := l.Holder != "" && l.Pod() == "" && l.Namespace == d.LeaseNamespace()
	return slices.DeleteFunc(slices.Clone(d.Pods), func(pod *corev1.Pod) bool {
		if anonymous {
			return d.Fault(pod).Kind == workload.PodDown
		}
		return !workload.Holds(pod, l.Holder)
	})
}

// PodAmong returns the name of the holder's pod, "" if that is not certain. With hostNetwork the Lease may have the name of
// the node, so only the pods of these sidecars can tell.
func (l Leadership) PodAmong(sidecars ...*Deployed) string {
	var fitting []*corev1.Pod
	for _, d := range sidecars {
		fitting = append(fitting, d.Leaders(l)...)
	}
	mayNameNode := slices.ContainsFunc(fitting, func(pod *corev1.Pod) bool { return pod.Spec.HostNetwork })
	if l.Pod() == "" || !mayNameNode {
		return l.Pod()
	}
	if len(fitting) > 1 { // An evicted pod may stay on the node of its successor.
		fitting = slices.DeleteFunc(fitting, workload.HasEnded)
	}
	if len(fitting) != 1 {
		return ""
	}
	return fitting[0].Name
}

// originalImage matches the registries of Kubernetes, and mirrors that keep their path.
var originalImage = regexp.MustCompile(`(^|/)(sig-storage|k8scsi|kubernetes-csi|eks-distro)/`)

// Images returns the images that the sidecar's container has in the pods, else in the workload.
func (d *Deployed) Images() []string {
	images := sets.New[string]()
	for _, pod := range d.Pods {
		if c, err := workload.Container(&pod.Spec, d.Container.Name); err == nil && !workload.HasEnded(pod) {
			images.Insert(c.Image)
		}
	}
	if len(images) == 0 {
		return []string{d.Container.Image}
	}
	return sets.List(images)
}

// RunsOriginal reports whether external-provisioner is known to serve the driver of these sidecars. The holder of a Lease
// tells more than an image, whose name is the same for both programs. A nil sidecar is one that cannot be seen.
func (l Leadership) RunsOriginal(sidecars ...*Deployed) bool {
	if l.Holder != "" {
		return !election.IsOwnProgram(l.Holder)
	}
	mayBeOurs := func(d *Deployed) bool {
		return d == nil || d.ProvisioningPod() != "" ||
			slices.ContainsFunc(d.Images(), func(image string) bool { return !originalImage.MatchString(image) })
	}
	return len(sidecars) > 0 && !slices.ContainsFunc(sidecars, mayBeOurs)
}
