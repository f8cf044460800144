package status

import (
	"cmp"
	"errors"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/election"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// The values of program, version and crashSafe. They are API.
const (
	programOurs     = "csi-provisioner"
	programOriginal = "external-provisioner"

	yes     = "yes"
	likely  = "likely"
	no      = "no"
	unknown = "unknown"
)

// recent is how long a write, or a failure to write, tells whether operations are recorded. A free Lease stays as long.
const recent = 10 * time.Minute

func (d *driver) sidecarReport() *sidecarReport {
	sidecars, lease := d.SidecarsOf(d.name), d.LeaderLease(d.name)
	r := newSidecarReport(d.health(""), sidecars, d.PodsErr == nil)
	leader := locate.Leader(lease, d.now)
	r.Leader, _, _ = strings.Cut(leader, "_")
	written := d.lastRecord()
	switch {
	case election.IsOwnProgram(leader):
		r.Program = programOurs
	case leader != "":
		r.Program = programOriginal
	case r.Program != unknown:
	case d.now.Sub(written) < recent, lease != nil && election.IsOwnProgram(locate.LastHolder(lease)):
		r.Program = programOurs
	}
	r.CrashSafe, r.CrashSafeCause = d.crashSafety(r, sidecars, written)
	return r
}

// strangerReport describes a sidecar whose driver is unknown.
func strangerReport(s *snapshot, stranger *locate.Deployed, v view) driverReport {
	h := s.HealthOf(stranger, "", errors.New("its driver is unknown"))
	if h.Reason == locate.ReasonNoLeader { // without the driver, its lease is unknown too
		h.State, h.Reason, h.Cause = locate.Unknown, "", "its pods run, but no Lease and no argument tells its driver"
	}
	r := driverReport{Sidecar: newSidecarReport(h, []*locate.Deployed{stranger}, s.PodsErr == nil)}
	r.Next = r.next(h, v)
	return r
}

// originalImage matches the registries of Kubernetes, and mirrors that keep their path.
var originalImage = regexp.MustCompile(`(^|/)(sig-storage|k8scsi|kubernetes-csi|eks-distro)/`)

// newSidecarReport has what the workloads tell.
func newSidecarReport(h locate.Health, sidecars []*locate.Deployed, podsSeen bool) *sidecarReport {
	r := &sidecarReport{
		State: h.State, Reason: h.Reason, Cause: h.Cause, Workloads: []workloadReport{}, Program: unknown, CrashSafe: unknown,
	}
	var images []string
	for _, d := range sidecars {
		w := workloadReportOf(d, podsSeen)
		r.Workloads, images = append(r.Workloads, w), append(images, w.Images...)
	}
	versions := sets.New[string]()
	for _, image := range images {
		versions.Insert(versionOf(image))
	}
	r.Version = cmp.Or(strings.Join(sets.List(versions), ", "), unknown)
	if len(images) > 0 && !slices.ContainsFunc(images, func(image string) bool { return !originalImage.MatchString(image) }) {
		r.Program, r.CrashSafe = programOriginal, no
	}
	return r
}

// versionOf returns the tag of an image, else the start of its digest.
func versionOf(image string) string {
	const shortDigest = len("sha256:") + 12
	name, digest, _ := strings.Cut(path.Base(image), "@")
	_, tag, _ := strings.Cut(name, ":")
	return cmp.Or(tag, digest[:min(len(digest), shortDigest)], "latest")
}

func workloadReportOf(d *locate.Deployed, podsSeen bool) workloadReport {
	const maxProblems = 5
	r := workloadReport{Kind: string(d.Kind), Namespace: d.Pod.Namespace, Name: d.Name}
	ready, images := 0, sets.New[string]()
	for _, pod := range d.Pods {
		if pod.Status.Phase == corev1.PodFailed || pod.Status.Phase == corev1.PodSucceeded {
			continue // evicted pods stay for long
		}
		r.Pods++
		if c, err := workload.Container(&pod.Spec, ""); err == nil {
			images.Insert(c.Image)
		}
		if fault := d.Fault(pod); fault.Kind == workload.NoFault {
			ready++
		} else if len(r.Problems) < maxProblems {
			r.Problems = append(r.Problems, fault.Cause)
		}
	}
	if len(images) == 0 {
		images.Insert(d.Container.Image)
	}
	r.Images = sets.List(images)
	if d.Replicas != nil {
		r.Pods = int(*d.Replicas)
	}
	if podsSeen || len(d.Pods) > 0 {
		r.ReadyPods = &ready
	}
	return r
}

// crashSafety returns whether operations are recorded, and why that is not certain. written is the last write of a record.
func (d *driver) crashSafety(r *sidecarReport, sidecars []*locate.Deployed, written time.Time) (answer, cause string) {
	if r.Program == programOriginal {
		return no, "external-provisioner records no operations"
	}
	// Rights do not show an argument that switches records off, or a quota, of which only the events on claims tell.
	reviewed, allSeen := len(sidecars) > 0, d.eventsErr == nil && d.claimsErr == nil
	for _, s := range sidecars {
		switch {
		case s.Options != nil && !s.Options.Work.OperationLeases:
			return no, "--operation-leases=false"
		case s.Rights != nil && len(s.Rights.DeniedLeases) > 0:
			return no, "service account " + s.Rights.Account + " may not " + strings.Join(s.Rights.DeniedLeases, ", ")
		}
		reviewed, allSeen = reviewed && s.Rights != nil, allSeen && s.OptionsErr == nil
	}
	switch failure := d.lastUnrecorded(); {
	case failure != nil && d.now.Sub(failure.LastTimestamp.Time) < recent && !failure.LastTimestamp.Add(time.Second).Before(written):
		return no, failure.Message
	case r.Program != programOurs:
		return unknown, "no Lease shows which program runs"
	case d.now.Sub(written) < recent, reviewed && allSeen:
		return yes, ""
	case reviewed:
		return likely, "it has the rights, but has had no operation of late, and not all its arguments and events can be read"
	case r.Leader != "":
		return likely, "it can write its leader lease, and has had no operation of late"
	}
	return unknown, "it has recorded no operation of late, and its rights cannot be reviewed"
}

// lastRecord returns when a Lease for the driver's operations was last written, zero for never.
func (d *driver) lastRecord() (last time.Time) {
	for _, lease := range d.Leases {
		if lease.Labels[wellknown.LabelOperationsOf] == d.name {
			last = latest(last, lease.CreationTimestamp.Time, renewed(lease))
		}
	}
	return last
}

func renewed(lease *coordinationv1.Lease) time.Time {
	if lease.Spec.RenewTime == nil {
		return time.Time{}
	}
	return lease.Spec.RenewTime.Time
}

// lastUnrecorded returns the newest event about an operation of the driver that was not recorded, nil for none.
func (d *driver) lastUnrecorded() (last *corev1.Event) {
	for _, event := range d.unrecorded {
		claim := d.claims[types.NamespacedName{Namespace: event.InvolvedObject.Namespace, Name: event.InvolvedObject.Name}]
		if claim != nil && d.Classes.DriverOf(claim) == d.name && (last == nil || last.LastTimestamp.Before(&event.LastTimestamp)) {
			last = event
		}
	}
	return last
}

func timeOf(t *metav1.Time) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.Time
}
