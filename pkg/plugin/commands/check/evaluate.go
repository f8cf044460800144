package check

// This file is the entry point of the checks that compare the sidecar's Settings with the ClusterFacts
// from the cluster. None of those checks makes an API request.

import (
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Evaluate adds the checks for a sidecar with these settings in a cluster with these facts, and
// sets the two verdicts.
func (r *Report) Evaluate(settings Settings, facts ClusterFacts) {
	// Both verdicts start at Yes, unless an earlier check has already made them worse.
	r.Works.keepWorst(Yes, "")
	r.CrashSafe.keepWorst(Yes, "")

	// A verdict quotes the first check that led to it. The Leases come before the permissions,
	// because a missing namespace is the reason why the permissions in it are missing.
	r.checkLeaseCreation(settings, facts)
	r.checkRights(facts)
	r.checkKinds(settings, facts)

	if settings.Driver != "" {
		r.checkCSIDriver(settings, facts)
		r.checkClasses(settings, facts)
		r.checkNames(settings.Driver, settings.naming)
		r.checkReusedDirectories(settings, facts)
		r.checkSecretsOfTenants(settings, facts)
		r.checkPendingMigration(settings, facts)
		r.checkRebind(settings, facts)
		r.checkLeaderLease(settings, facts)
	} else {
		r.addWithImpact(impactUndecided, "Driver",
			"the leader lease and Secrets are not checked without the driver's name: specify --driver")
	}

	if settings.Sidecar != nil {
		r.checkWorkload(settings, facts)
	} else if settings.Pod != "" {
		r.checkPod(settings, facts)
	}
}

// checkCSIDriver checks that the driver's CSIDriver object exists, and that it makes the scheduler
// use the storage capacity that the sidecar publishes.
func (r *Report) checkCSIDriver(settings Settings, facts ClusterFacts) {
	const checkType = "CSIDriver"

	switch {
	case apierrors.IsNotFound(facts.CSIDriverErr):
		r.Add(Warning, checkType,
			"there is no CSIDriver object %s: Kubernetes uses defaults for the driver", settings.Driver)
	case facts.CSIDriverErr != nil:
		// The unreadable object may make the scheduler wait for capacity that nobody publishes.
		mayHideFault := !settings.Capacity && hasDelayedBindingClass(settings, facts)
		r.addReadError(checkType, facts.CSIDriverErr, mayHideFault)
	case settings.Capacity && !ptr.Deref(facts.CSIDriver.Spec.StorageCapacity, false):
		r.Add(Warning, checkType,
			"spec.storageCapacity of CSIDriver %s is not true: the scheduler ignores the published storage capacity",
			settings.Driver)
	default:
		r.Add(OK, checkType, "the CSIDriver object %s exists", settings.Driver)
	}
}

// hasDelayedBindingClass reports whether a StorageClass of the driver has the binding mode
// WaitForFirstConsumer.
func hasDelayedBindingClass(settings Settings, facts ClusterFacts) bool {
	for _, class := range classesOf(settings.Driver, facts.Classes) {
		if provisioning.WaitsForConsumer(&class) {
			return true
		}
	}
	return false
}

// addReadError adds a check whose facts could not be read. mayHideFault means that those facts
// could have shown that the sidecar doesn't work.
func (r *Report) addReadError(checkType string, err error, mayHideFault bool) {
	if apierr.Refused(err) && !mayHideFault {
		// A refusal alone changes no verdict, because a sidecar's service account is never allowed
		// to read some of the facts.
		r.Add(Unknown, checkType, "%v", err)
		return
	}
	r.addWithImpact(impactUndecided, checkType, "%v", err)
}
