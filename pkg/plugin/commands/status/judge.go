package status

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// view says which part of the cluster the user has asked about, and when.
type view struct {
	// onlyDriver is the driver to show. It is empty for all drivers.
	onlyDriver string
	// namespace is the namespace of the PVCs to show. It is empty for all namespaces.
	namespace string
	// now is the current time by the API server's clock.
	now time.Time
	// caller has the options of the command. They supply --delete-delay if the arguments of the
	// sidecar can't be read.
	caller *options.Options
}

func (v view) showsNamespace(name string) bool { return v.namespace == "" || v.namespace == name }

func (v view) showsDriver(name string) bool { return v.onlyDriver == "" || v.onlyDriver == name }

// judge builds the report about a cluster state. It can send API requests through cluster state.onDemand.
func judge(state *clusterState, v view) report {
	result := report{
		Version:       query.ReportVersion,
		Time:          v.now.UTC().Truncate(time.Second),
		ServerVersion: state.serverVersion,
		Namespace:     v.namespace,
	}

	// Assign the objects and the sidecars to their drivers.
	byName, claimsNotCSI := partitionByDriver(state, v)
	survey := state.prepareCluster(v.now).Survey(v.namespace, v.onlyDriver)
	byName.addFindings(state, v, survey.Decisive)
	knownDrivers := state.Assign(sets.List(sets.KeySet(byName))...)
	knownDrivers.Insert(locate.NoDriver)

	result.Drivers = driverReports(state, v, byName, knownDrivers)
	if v.onlyDriver == "" {
		result.ClaimsNotCSI = claimsNotCSI
	}
	result.Reports = state.reportedVolumes(v)
	result.addClasses(byName, state, v)

	// Some lists are read on demand, so their errors are known only at this point.
	result.Unknown = waits.Unknowns(state.listErrors())
	whyUnknown := state.whyVerdictIsUnknown(v.namespace)
	isDriverMissing := v.onlyDriver != "" && !knownDrivers.Has(v.onlyDriver)
	if whyUnknown == "" && isDriverMissing {
		whyUnknown = "no object that can be read names driver " + v.onlyDriver
	}
	result.setVerdict(whyUnknown)
	result.Warnings = append(state.impostorWarnings(v), state.reviewWarnings()...)
	result.addWarnings(survey)
	return result
}

// driverReports returns the sections about the drivers in the view, and about the sidecars whose
// driver is unknown. Sections in which something is stuck come first.
func driverReports(state *clusterState, v view, byName drivers, knownDrivers sets.Set[string]) []driverReport {
	names := sets.List(knownDrivers)
	if v.onlyDriver != "" {
		names = []string{v.onlyDriver}
	}

	reports := []driverReport{} // The JSON has an empty list, not null.
	rollouts := reportedRollouts{}
	for _, name := range names {
		d := byName.getOrAdd(name, state, v)
		if d.isRelevant() || v.onlyDriver != "" {
			reports = append(reports, d.report(rollouts))
		}
	}
	reports = append(reports, unassignedSidecarReports(state, reports, v, rollouts)...)

	slices.SortStableFunc(reports, func(a, b driverReport) int { return stuckFirst(a.isStuck(), b.isStuck()) })
	return reports
}
