package check

// This file checks the sidecar's Leases. The sidecar uses one Lease for leader election, and
// records its CreateVolume operations in others, so that a crash leaks no volume.

import (
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
)

// checkLeaseCreation reports what, apart from RBAC permissions, keeps the sidecar from creating the
// Leases that it needs.
func (r *Report) checkLeaseCreation(settings Settings, facts ClusterFacts) {
	if election := settings.election(); election.enabled {
		r.checkLeaderLeaseCreation(election, settings.Namespace, facts)
	}

	if settings.OperationLeases {
		r.checkLeaseDryRun("OperationLeases", crashLeaksVolume, settings.Namespace, facts)
	} else {
		r.addWithImpact(impactCrashUnsafe, "OperationLeases", "--operation-leases=false: %s", crashLeaksVolume.text)
	}
}

// checkLeaderLeaseCreation reports what keeps the sidecar from creating the Lease of its election.
func (r *Report) checkLeaderLeaseCreation(election leaderElection, namespace string, facts ClusterFacts) {
	leaseExists := facts.Lease != nil && facts.LeaseErr == nil
	if leaseExists {
		return
	}

	// NotFound from the dry run means that the namespace is missing, and therefore the Lease too.
	leaseIsMissing := apierrors.IsNotFound(facts.LeaseErr) || apierrors.IsNotFound(facts.leaseDryRunErr)
	if leaseIsMissing {
		r.checkLeaseDryRun("LeaderLease", election.ifUnavailable, namespace, facts)
		return
	}

	// It is unknown whether the Lease exists. If it does, the sidecar needn't create it, so a failed
	// dry run decides nothing.
	ifRejected := election.ifUnavailable
	if facts.leaseDryRunErr != nil {
		ifRejected = consequence{impactUndecided, ifRejected.text + " unless the lease exists"}
	}
	r.checkLeaseDryRun("LeaderLease", ifRejected, namespace, facts)
}

// checkLeaseDryRun adds a check unless a Lease could be created in the namespace in a dry run.
// ifRejected is what goes wrong if the sidecar cannot create its Lease.
func (r *Report) checkLeaseDryRun(checkType string, ifRejected consequence, namespace string, facts ClusterFacts) {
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
// serve the driver at the same time as this one. It adds at most one check.
func (r *Report) checkLeaderLease(settings Settings, facts ClusterFacts) {
	isReported := r.checkLeaderLeasePreconditions(settings, facts)
	if isReported {
		return
	}

	if settings.runsOnEveryNode() {
		// The instances on all nodes are meant to work at the same time, so there is no leader.
		return
	}
	if settings.health(facts).Reason == locate.ReasonNoLeader {
		// checkHealth reports that the workload's pods are running without a leader.
		return
	}
	r.checkLeaseHolder(settings, facts)
}

// checkLeaderLeasePreconditions reports the first problem that makes it pointless to ask who holds
// the leader lease. It returns false if there is none.
func (r *Report) checkLeaderLeasePreconditions(settings Settings, facts ClusterFacts) (isReported bool) {
	const checkType = "LeaderLease"

	// settings.LeaderElection is only the flag --leader-election. election.enabled is also true if
	// instances on every node elect a leader just for the node cleanup, which needs a Lease too.
	election := settings.election()
	hasInvalidName := election.enabled && len(validation.IsDNS1123Subdomain(election.leaseName)) > 0

	inAllNamespaces := facts.clusterLeaders
	hasSeveralLeaders := inAllNamespaces.conflict.State == locate.Down
	// A refusal to list the Leases of all namespaces, as for lack of permission, is tolerated.
	listHasFailed := inAllNamespaces.err != nil && !apierr.Refused(inAllNamespaces.err)
	leaseIsUnreadable := facts.LeaseErr != nil && !apierrors.IsNotFound(facts.LeaseErr)

	// The order matters: the two certain faults come first, so that a read error cannot hide them.
	switch {
	case hasInvalidName:
		r.addWithImpact(election.ifUnavailable.impact, checkType,
			"the driver's name results in %q, which is not a valid Lease name, so %s: name the driver %s, "+
				"or run one replica without leader election",
			election.leaseName, election.ifUnavailable.text, strings.ToLower(settings.Driver))
	case hasSeveralLeaders:
		r.addWithImpact(impact{result: Failed, works: No, crashSafe: No}, checkType,
			"%s", inAllNamespaces.conflict.Cause)
	case listHasFailed:
		r.addWithImpact(impactUndecided, checkType, "%v", inAllNamespaces.err)
	case leaseIsUnreadable:
		mayHideFault := !settings.runsOnEveryNode()
		r.addReadError(checkType, facts.LeaseErr, mayHideFault)
	default:
		return false
	}
	return true
}

// checkLeaseHolder reports who holds the leader lease, and what that means for this sidecar, which
// must not be one that runs on every node.
func (r *Report) checkLeaseHolder(settings Settings, facts ClusterFacts) {
	const checkType = "LeaderLease"
	leaseName := settings.election().leaseName
	leader := settings.leadership(facts)

	// If the command runs in the sidecar's container, then at least one replica is running, and with
	// leader election some replica should lead.
	expectsLeader := settings.inSidecarContainer && settings.LeaderElection

	switch {
	case expectsLeader && leader.Health().State == locate.Down:
		r.addWithImpact(impactFatal, checkType, "the sidecar in this container is running, but %v", leader.Err)
	case leader.Holder == "":
		r.Add(OK, checkType, "Lease %s/%s is not held", settings.Namespace, leaseName)
	case settings.LeaderElection:
		r.Add(OK, checkType, "%s holds Lease %s/%s: another replica takes over when it stops",
			leader.Holder, settings.Namespace, leaseName)
	default:
		// Without leader election, this sidecar doesn't wait for the holder to stop.
		r.addWithImpact(impactPartial, checkType,
			"%s holds Lease %s/%s, and this sidecar would work at the same time: add --leader-election",
			leader.Holder, settings.Namespace, leaseName)
	}
}
