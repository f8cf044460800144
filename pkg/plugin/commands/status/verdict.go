package status

// This file derives the verdict and the one-line summary from the sections about the drivers.

import (
	"slices"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// setVerdict sets the verdict and the summary. whyUnknown says why stuck objects may have been
// missed, and is empty if there is no such reason.
func (r *report) setVerdict(whyUnknown string) {
	stuck := r.stuckCounts()
	inNamespace := ""
	if r.Namespace != "" {
		inNamespace = " in namespace " + r.Namespace
	}

	switch {
	case len(stuck) > 0:
		r.Verdict = verdictStuck
		r.Summary = "Stuck" + inNamespace + ": " + strings.Join(stuck, ", ") + "."
	case whyUnknown != "":
		r.Verdict = verdictUnknown
		r.Summary = "Whether something is stuck is unknown: " + whyUnknown + "."
	case len(r.Unknown) > 0 || slices.ContainsFunc(r.Drivers, driverReport.hasUnknown):
		r.Verdict = verdictOK
		r.Summary = "Nothing is stuck" + inNamespace + ", as far as can be seen."
	default:
		r.Verdict = verdictOK
		r.Summary = "Nothing is stuck" + inNamespace + "."
	}
}

// stuckCounts returns a phrase such as "2 claims" for each kind of object that is stuck, summed
// over all drivers. It returns nil if nothing is stuck.
func (r *report) stuckCounts() []string {
	brokenSidecars := 0
	totals := new(driverReport).waitLists()
	for _, section := range r.Drivers {
		if section.Sidecar.isBroken() {
			brokenSidecars++
		}
		for i, list := range section.waitLists() {
			totals[i].Stuck += list.Stuck
		}
	}

	var counts []string
	if brokenSidecars > 0 {
		counts = append(counts, query.Count(brokenSidecars, "sidecar", "sidecars"))
	}
	for _, total := range totals {
		if total.Stuck > 0 {
			counts = append(counts, query.Count(total.Stuck, total.singular, total.plural))
		}
	}
	return counts
}

// addWarnings adds the problems that don't count as stuck, and mentions those of single PVCs in the
// summary. Call it after setVerdict.
func (r *report) addWarnings(survey waits.Survey) {
	// The volumes of all drivers share the rate limit of kube-controller-manager.
	polledVolumes := 0
	for _, section := range r.Drivers {
		polledVolumes += section.polledVolumes
	}
	if polledVolumes > deleteguard.MaxPolled {
		r.Warnings = append(r.Warnings, deleteguard.TooManyPolled(polledVolumes))
	}
	r.Warnings = append(r.Warnings, survey.Warnings...)

	if survey.BeyondCSI {
		// A warning is about a PVC without a CSI driver, which the verdict doesn't cover.
		r.Summary = strings.Replace(r.Summary, "Nothing is stuck", "No CSI volume is stuck", 1)
	}
	if len(survey.Warnings) > 0 && r.Verdict == verdictOK {
		warningsNeed := query.Count(len(survey.Warnings), "warning needs", "warnings need")
		r.Summary = strings.TrimSuffix(r.Summary, ".") + ", but " + warningsNeed + " attention."
	}
}

// whyVerdictIsUnknown returns why the cluster state is too incomplete to say that nothing is stuck, or
// "" if it is complete enough. namespace is empty for all namespaces.
func (s *clusterState) whyVerdictIsUnknown(namespace string) string {
	// A verdict about the cluster needs all PVCs and PersistentVolumes. A verdict about one
	// namespace needs only the PVCs in that namespace.
	lacksClaimsOrPVs := s.claimsErr != nil || s.pvsErr != nil
	if namespace == "" && lacksClaimsOrPVs {
		return "not all claims and PersistentVolumes can be read; -n asks for one namespace"
	}
	if locate.ErrIn(namespace, s.claimsErr) != nil {
		return "the claims of namespace " + namespace + " cannot be read"
	}

	// A user who lacks any other permission lacks it on every run, and gets a verdict about the
	// objects that are visible. But a request that has failed may hide the very problem that the
	// user is looking for.
	for _, err := range waits.Leaves(s.listErrors()) {
		if !apierr.Refused(err) {
			return "a request to the API server has failed"
		}
	}
	return ""
}

// hasUnknown reports whether the state of the sidecar, or the cause of some wait, is unknown.
func (d driverReport) hasUnknown() bool {
	if d.Sidecar != nil && d.Sidecar.State == locate.Unknown {
		return true
	}
	for _, list := range d.waitLists() {
		if slices.ContainsFunc(list.Causes, func(group causeGroup) bool { return group.Reason == waits.ReasonUnknown }) {
			return true
		}
	}
	return false
}

// isStuck reports whether the driver's sidecar is broken, or one of its objects is stuck.
func (d *driverReport) isStuck() bool {
	if d.Sidecar.isBroken() {
		return true
	}
	return slices.ContainsFunc(d.waitLists(), func(list waitList) bool { return list.Stuck > 0 })
}

// isBroken reports whether one of the sidecar's workloads is faulty, or two leaders work against
// each other. It is false for a nil report.
func (s *sidecarReport) isBroken() bool {
	if s == nil {
		return false
	}
	return s.Reason == locate.ReasonTwoLeaders || slices.ContainsFunc(s.Workloads, s.isFaulty)
}

// isFaulty reports whether one of the sidecar's workloads is down although it should have pods.
func (s *sidecarReport) isFaulty(w workloadReport) bool {
	isScaledToZero := w.health.Reason == locate.ReasonNoReplicas
	// While another workload serves the driver, a DaemonSet may well select no node.
	isUnused := w.Pods == 0 && s.State != locate.Down
	return w.State == locate.Down && !isScaledToZero && !isUnused
}
