package status

// This file describes sidecars: their health, their leader, and which program and version they run.

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// sidecarReport describes the driver's sidecar, from its workloads and its Leases.
func (d *driver) sidecarReport() *sidecarReport {
	sidecars := d.SidecarsOf(d.name)
	leadership := d.leadership()

	result := newSidecarReport(d.overallHealth(), leadership, d.now, sidecars...)
	if leadership.Elected() {
		result.Leader = cmp.Or(leadership.PodAmong(sidecars...), leadership.Holder)
	}
	for _, sidecar := range d.unassignedSidecars() {
		if slices.Contains(sidecar.Candidates, d.name) {
			result.PossibleWorkloads = append(result.PossibleWorkloads, sidecar.String())
		}
	}

	// Even a sidecar that has stopped leaves evidence of its program: only csi-provisioner records
	// operations, and the leader Lease remembers its last holder.
	leaderLease := leadership.LeaderLease()
	isLeaseBelieved := leaderLease != nil && !d.IsStranger(d.name, leaderLease)
	wasLastLeader := isLeaseBelieved && election.IsOwnProgram(locate.LastHolder(leaderLease))
	isCSIProvisioner := leadership.RunsOurs(sidecars...) || d.hasRecentRecord() || wasLastLeader
	if result.Program == unknown && isCSIProvisioner {
		result.Program = programCSIProvisioner
	}

	result.CrashSafe, result.CrashSafeCause = d.crashSafety(result, sidecars)
	return result
}

// impostorWarnings returns one warning for all ignored workloads in the view, if there are any.
func (s *clusterState) impostorWarnings(v view) []string {
	names := sets.New[string]()
	for _, impostor := range s.Impostors {
		if v.showsNamespace(impostor.Pod.Namespace) {
			names.Insert(impostor.Workload.String())
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []string{"workloads that look like a sidecar, but may not create PersistentVolumes, " +
		"are ignored: " + waits.Enumerate(sets.List(names), ", ")}
}

// reviewWarnings returns a warning if an access review has timed out, which nothing else would show.
func (s *clusterState) reviewWarnings() []string {
	if !slices.ContainsFunc(s.Sidecars, func(sidecar *locate.Deployed) bool { return sidecar.ReviewTimedOut }) {
		return nil
	}
	return []string{"the RBAC permissions of a sidecar were not checked, because its access review timed out: " +
		"run status again"}
}

// unassignedSidecars returns the sidecars whose driver is unknown.
func (s *clusterState) unassignedSidecars() []*locate.Deployed {
	return s.SidecarsOf("")
}

// unassignedSidecarReports returns a section for each sidecar whose driver is unknown, and which
// needs one. listed has the sections about the drivers.
func unassignedSidecarReports(
	state *clusterState, listed []driverReport, v view, rollouts reportedRollouts,
) []driverReport {
	isViewFiltered := v.onlyDriver != "" || v.namespace != ""

	var sections []driverReport
	for _, sidecar := range state.unassignedSidecars() {
		mayServeListedDriver := slices.ContainsFunc(listed, func(section driverReport) bool {
			return slices.Contains(sidecar.Candidates, section.Name)
		})
		if isViewFiltered && !mayServeListedDriver {
			continue
		}

		leadership := sidecar.Leadership()
		health := sidecar.Health(leadership, anyNode, v.now)
		warnings := append(rollouts.warnOnce(v.now, sidecar), killWarnings(v.now, sidecar)...)
		hasProblem := health.State == locate.Down || len(warnings) > 0
		if mayServeListedDriver && !hasProblem {
			// That driver's section already names the sidecar as a possible workload. A second
			// section would make the driver seem to exist twice.
			continue
		}

		section := driverReport{
			Sidecar:  newSidecarReport(health, leadership, v.now, sidecar),
			Warnings: warnings,
		}
		// An unassigned sidecar has a Lease only if csi-provisioner in one of its pods holds it, or
		// was its last holder.
		if sidecar.Lease != nil {
			section.Sidecar.Leader = leadership.PodAmong(sidecar)
			section.Sidecar.Program = programCSIProvisioner
		}
		section.Next = query.CommandLineOf(section.nextCommand(health))
		sections = append(sections, section)
	}
	return sections
}

// newSidecarReport fills in the health, the workloads and the version. It leaves the program and
// the crash safety unknown, unless the program is external-provisioner.
func newSidecarReport(
	health locate.Health, leadership locate.Leadership, now time.Time, sidecars ...*locate.Deployed,
) *sidecarReport {
	result := &sidecarReport{
		State:       health.State,
		Reason:      health.Reason,
		Cause:       health.Cause,
		causeDetail: health.Detail,
		Workloads:   []workloadReport{}, // The JSON has an empty list, not null.
		Program:     unknown,
		CrashSafe:   unknown,
	}

	versions := sets.New[string]()
	for _, sidecar := range sidecars {
		workloadHealth := sidecar.Health(leadership, anyNode, now)
		result.Workloads = append(result.Workloads, newWorkloadReport(sidecar, workloadHealth))
		for _, image := range sidecar.Images() {
			versions.Insert(versionOf(image))
		}
	}
	result.Version = cmp.Or(strings.Join(sets.List(versions), ", "), unknown)

	if leadership.RunsOriginal(sidecars...) {
		result.Program = programExternalProvisioner
		result.CrashSafe = crashSafeNo
	}
	return result
}

// versionOf returns the tag of an image or, if it has only a digest, the start of the digest.
func versionOf(image string) string {
	const shortDigestLength = len("sha256:") + 12

	// path.Base drops the registry, whose port would look like a tag.
	nameAndTag, digest, _ := strings.Cut(path.Base(image), "@")
	_, tag, _ := strings.Cut(nameAndTag, ":")
	switch {
	case tag != "":
		return tag
	case digest != "":
		return digest[:min(len(digest), shortDigestLength)]
	default:
		return "latest"
	}
}
