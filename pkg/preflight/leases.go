package preflight

// This file checks the sidecar's Leases. The sidecar uses one Lease for leader election, and
// records its CreateVolume operations in others, so that a crash leaks no volume.

import (
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
)

// checkLeaseCreation reports what, apart from RBAC permissions, keeps the sidecar from creating the
// Leases that it needs.
func (r *Report) checkLeaseCreation(settings Settings, facts Facts) {
	election := settings.election()
	leaderLeaseExists := facts.Lease != nil && facts.LeaseErr == nil
	if election.enabled && !leaderLeaseExists {
		ifRejected := election.ifUnavailable

		// If the leader lease could not be read, it may exist, and then it needn't be created.
		// NotFound from the dry run rules that out, because it means that the namespace is missing.
		leaseMayExist := !apierrors.IsNotFound(facts.LeaseErr) && !apierrors.IsNotFound(facts.leaseDryRunErr)
		if leaseMayExist && facts.leaseDryRunErr != nil {
			ifRejected = consequence{impactUndecided, ifRejected.text + " unless the lease exists"}
		}
		r.checkLeaseDryRun("LeaderLease", ifRejected, settings.Namespace, facts)
	}

	if settings.OperationLeases {
		r.checkLeaseDryRun("OperationLeases", crashLeaksVolume, settings.Namespace, facts)
	} else {
		r.addWithImpact(impactCrashUnsafe, "OperationLeases", "--operation-leases=false: %s", crashLeaksVolume.text)
	}
}

// checkLeaseDryRun adds a check unless a Lease could be created in the namespace in a dry run.
// ifRejected is what goes wrong if the sidecar cannot create its Lease.
func (r *Report) checkLeaseDryRun(checkType string, ifRejected consequence, namespace string, facts Facts) {
	err := facts.leaseDryRunErr
	switch {
	case apierrors.IsNotFound(facts.namespaceErr) || apierrors.IsNotFound(err):
		r.addWithImpact(ifRejected.impact, checkType,
			"namespace %s does not exist, so %s: create it, or set --leader-election-namespace",
			namespace, ifRejected.text)
	case apierr.Refused(err):
		r.addWithImpact(ifRejected.impact, checkType,
			"new Leases are rejected in namespace %s, so %s: %v", namespace, ifRejected.text, err)
	case err != nil && !apierrors.IsAlreadyExists(err):
		r.addWithImpact(ifRejected.impact.unconfirmed(), checkType,
			"create a Lease in namespace %s in a dry run: %v", namespace, err)
	}
}

// checkLeaderLease checks that the leader lease has a valid name, and that no other sidecar would
// serve the driver at the same time as this one.
func (r *Report) checkLeaderLease(settings Settings, facts Facts) {
	const checkType = "LeaderLease"
	election := settings.election()
	leadership := settings.leadership(facts)
	leaders := facts.clusterLeaders

	switch {
	case election.enabled && len(validation.IsDNS1123Subdomain(election.leaseName)) > 0:
		r.addWithImpact(election.ifUnavailable.impact, checkType,
			"the driver's name results in %q, which is not a valid Lease name, so %s: name the driver %s, "+
				"or run one replica without leader election",
			election.leaseName, election.ifUnavailable.text, strings.ToLower(settings.Driver))

	case leaders.conflict.State == locate.Down:
		// The driver has leaders in several namespaces.
		r.addWithImpact(impact{result: Failed, works: No, crashSafe: No}, checkType, "%s", leaders.conflict.Cause)

	case leaders.err != nil && !apierr.Refused(leaders.err):
		// Listing the Leases of all namespaces has failed, and not for lack of permission.
		r.addWithImpact(impactUndecided, checkType, "%v", leaders.err)

	case facts.LeaseErr != nil && !apierrors.IsNotFound(facts.LeaseErr):
		mayHideFault := !settings.runsOnEveryNode()
		r.addReadError(checkType, facts.LeaseErr, mayHideFault)

	case settings.runsOnEveryNode():
		// The instances on all nodes are meant to work at the same time, so there is no leader.

	case settings.health(facts).Reason == locate.ReasonNoLeader:
		// checkHealth reports that the workload's pods are running without a leader.

	case settings.inSidecarContainer && settings.LeaderElection && leadership.Health().State == locate.Down:
		r.addWithImpact(impactFatal, checkType, "the sidecar in this container is running, but %v", leadership.Err)

	case leadership.Holder == "":
		r.Add(OK, checkType, "Lease %s/%s is not held", settings.Namespace, election.leaseName)

	case settings.LeaderElection:
		r.Add(OK, checkType, "%s holds Lease %s/%s: another replica takes over when it stops",
			leadership.Holder, settings.Namespace, election.leaseName)

	default:
		r.addWithImpact(impactPartial, checkType,
			"%s holds Lease %s/%s, and this sidecar would work at the same time: add --leader-election",
			leadership.Holder, settings.Namespace, election.leaseName)
	}
}
