package status

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/election"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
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
	sidecars, lease, l := d.SidecarsOf(d.name), d.LeaderLease(d.name), d.leadership()
	r, written := newSidecarReport(d.overallHealth(), l, d.now, sidecars...), d.lastRecord()
	if l.Elected() {
		r.Leader = cmp.Or(l.PodAmong(sidecars...), l.Holder)
	}
	for _, stranger := range d.SidecarsOf("") {
		if slices.Contains(stranger.Candidates, d.name) {
			r.PossibleWorkloads = append(r.PossibleWorkloads, stranger.String())
		}
	}
	wasOurs := d.now.Sub(written) < recent || (lease != nil && election.IsOwnProgram(locate.LastHolder(lease)))
	if r.Program == unknown && (l.RunsOurs(sidecars...) || wasOurs) {
		r.Program = programOurs
	}
	r.CrashSafe, r.CrashSafeCause = d.crashSafety(r, sidecars, written)
	return r
}

// strangerReports describes the sidecars whose driver is unknown. It leaves out those that have no fault and stand
// under a listed driver as its possible workload, so that no driver seems to be there twice.
func strangerReports(s *snapshot, listed []driverReport, v view, warned rollouts) (all []driverReport) {
	for _, stranger := range s.SidecarsOf("") {
		l := stranger.Leadership(v.now)
		h := stranger.Health(l, "", v.now)
		isListed := slices.ContainsFunc(listed, func(d driverReport) bool { return slices.Contains(stranger.Candidates, d.Name) })
		if isNarrowed := v.only != "" || v.namespace != ""; isNarrowed && !isListed {
			continue
		}
		if stalled := warned.stalled(v.now, stranger); h.State == locate.Down || !isListed || len(stalled) > 0 {
			r := driverReport{Sidecar: newSidecarReport(h, l, v.now, stranger)}
			if stranger.Lease != nil {
				r.Sidecar.Leader, r.Sidecar.Program = l.PodAmong(stranger), programOurs
			}
			r.Warnings, r.Next = stalled, query.CommandLine(r.next(h))
			all = append(all, r)
		}
	}
	return all
}

// rollouts has the workloads whose stalled rollout the report mentions, so that one with several sidecars is named once.
type rollouts map[*workload.Workload]bool

// stalled returns a warning for each new one. Nothing is stuck because of them, as long as the old pods work.
func (warned rollouts) stalled(now time.Time, sidecars ...*locate.Deployed) (warnings []string) {
	for _, d := range sidecars {
		if rollout := d.Rollout(d.Pods, d.Container.Name, now); rollout.Stalled && !warned[d.Workload] {
			warnings, warned[d.Workload] = append(warnings, rollout.Cause), true
		}
	}
	return warnings
}

// newSidecarReport has what the workloads tell.
func newSidecarReport(h locate.Health, l locate.Leadership, now time.Time, sidecars ...*locate.Deployed) *sidecarReport {
	r := &sidecarReport{
		State: h.State, Reason: h.Reason, Cause: h.Cause, detail: h.Detail, Workloads: []workloadReport{}, Program: unknown, CrashSafe: unknown,
	}
	versions := sets.New[string]()
	for _, d := range sidecars {
		r.Workloads = append(r.Workloads, workloadReportOf(d, d.Health(l, "", now)))
		for _, image := range d.Images() {
			versions.Insert(versionOf(image))
		}
	}
	r.Version = cmp.Or(strings.Join(sets.List(versions), ", "), unknown)
	if l.RunsOriginal(sidecars...) {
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

func workloadReportOf(d *locate.Deployed, h locate.Health) workloadReport {
	const maxProblems = 5
	r, ready := workloadReport{Kind: string(d.Kind), Namespace: d.Pod.Namespace, Name: d.Name, Images: d.Images()}, 0
	r.State, r.Cause, r.health, r.guessed = h.State, h.Cause, h, d.Guessed
	if d.SharesPod() {
		r.Container = d.Container.Name
	}
	for _, pod := range d.Pods {
		if workload.HasEnded(pod) {
			continue // evicted pods stay for long
		}
		r.Pods++
		if fault := d.Fault(pod); fault.Kind == workload.NoFault {
			ready++
		} else if len(r.Problems) < maxProblems {
			r.Problems = append(r.Problems, fault.Cause)
		}
	}
	if d.Replicas != nil {
		r.Pods = int(*d.Replicas)
	}
	if d.PodsErr == nil || len(d.Pods) > 0 {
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
			return no, "service account " + s.Rights.Account + " is not allowed to " + strings.Join(s.Rights.DeniedLeases, ", ")
		}
		reviewed, allSeen = reviewed && s.Rights != nil, allSeen && s.OptionsErr == nil
	}
	switch failure := d.lastUnrecorded(); {
	case failure != nil && d.now.Sub(failure.LastTimestamp.Time) < recent && !failure.LastTimestamp.Add(time.Second).Before(written):
		return no, failure.Message
	case r.Program != programOurs:
		return unknown, "no Lease shows which program is running"
	case d.now.Sub(written) < recent, reviewed && allSeen:
		return yes, ""
	case reviewed:
		return likely, "it has the RBAC permissions, but has had no recent operation, and some of its arguments or events cannot be read"
	case r.Leader != "":
		return likely, "it can write its leader lease, but has had no recent operation"
	}
	return unknown, "it has recorded no recent operation, and its RBAC permissions cannot be checked"
}

// lastRecord returns when a Lease for the driver's operations was last written, zero for never.
func (d *driver) lastRecord() (last time.Time) {
	for _, lease := range d.Leases {
		if lease.Labels[wellknown.LabelOperationsOf] == d.name {
			last = slices.MaxFunc([]time.Time{last, lease.CreationTimestamp.Time, locate.Renewed(lease)}, time.Time.Compare)
		}
	}
	return last
}

// lastUnrecorded returns the newest event about an operation of the driver that was not recorded, nil for none.
func (d *driver) lastUnrecorded() (last *corev1.Event) {
	for _, event := range slices.Concat(slices.Collect(maps.Values(d.events))...) {
		if event.Reason != "OperationNotRecorded" || (last != nil && !last.LastTimestamp.Before(&event.LastTimestamp)) {
			continue
		}
		claim := d.claims[types.NamespacedName{Namespace: event.InvolvedObject.Namespace, Name: event.InvolvedObject.Name}]
		if claim != nil && d.Classes.DriverOf(claim) == d.name {
			last = event
		}
	}
	return last
}
