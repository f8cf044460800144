package preflight

import (
	"slices"
	"strings"

	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Evaluate adds the checks of the facts for a sidecar with these settings, and gives the two answers.
func (r *Report) Evaluate(s Settings, f Facts) {
	r.Works.lower(Yes, "")
	r.CrashSafe.lower(Yes, "")
	r.checkNewLeases(s, f) // first, because a missing namespace is why the rights in it are missing
	r.checkRights(f)
	r.checkKinds(s, f)
	if s.Driver != "" {
		r.checkCSIDriver(s, f)
		r.checkClasses(s, f)
		r.checkFit(s, f)
		r.checkRebind(s, f)
		r.checkLease(s, f)
	} else {
		r.add(undecided, "Driver", "the leader lease and Secrets are not checked without the driver's name: specify --driver")
	}
	if s.Sidecar != nil {
		r.checkWorkload(s, f)
	} else if s.Pod != "" {
		r.checkPod(s, f)
	}
}

// unread adds a check whose facts cannot be read. The answer is unknown if they could show that the sidecar doesn't
// work, or if the request has failed. A refusal alone changes no answer: a sidecar's account may never read some facts.
func (r *Report) unread(kind string, err error, couldShowFault bool) {
	if couldShowFault || !apierr.Refused(err) {
		r.add(undecided, kind, "%v", err)
	} else {
		r.Add(Unknown, kind, "%v", err)
	}
}

// checkNewLeases checks what, besides rights, keeps the sidecar from creating Leases.
func (r *Report) checkNewLeases(s Settings, f Facts) {
	report := func(kind string, without loss) {
		switch err := f.newLeaseErr; {
		case apierrors.IsNotFound(f.namespaceErr) || apierrors.IsNotFound(err):
			r.add(without.impact, kind, "namespace %s does not exist, so %s: create it, or set --leader-election-namespace",
				s.Namespace, without.text)
		case apierr.Refused(err):
			r.add(without.impact, kind, "new Leases are rejected in namespace %s, so %s: %v", s.Namespace, without.text, err)
		case err != nil && !apierrors.IsAlreadyExists(err):
			r.add(without.unproven(), kind, "create a Lease in namespace %s in a dry run: %v", s.Namespace, err)
		}
	}
	if _, without, elects := s.election(); elects && (f.Lease == nil || f.LeaseErr != nil) {
		if !apierrors.IsNotFound(f.LeaseErr) && f.newLeaseErr != nil && !apierrors.IsNotFound(f.newLeaseErr) {
			without = loss{undecided, without.text + " unless the lease exists"}
		}
		report("LeaderLease", without)
	}
	if s.OperationLeases {
		report("OperationLeases", noRecords)
	} else {
		r.add(leaky, "OperationLeases", "--operation-leases=false: %s", noRecords.text)
	}
}

func (r *Report) checkKinds(s Settings, f Facts) {
	const kind = "CustomResources"
	gated := s.CrossNamespace || s.AttributesGate
	switch {
	case !s.Snapshots && !s.Modify && !gated:
	case f.KindsErr != nil && gated:
		r.add(undecided, kind, "%v", f.KindsErr)
	case f.KindsErr != nil:
		r.Add(Unknown, kind, "%v", f.KindsErr)
	default:
		missing := missingKinds(s, f)
		for _, m := range missing {
			r.add(m.impact, kind, "the API server does not serve %s", m.text)
		}
		if len(missing) == 0 {
			r.Add(OK, kind, "the API server serves what the driver and the feature gates need")
		}
	}
}

func missingKinds(s Settings, f Facts) (missing []loss) {
	if s.Snapshots && f.NoSnapshots {
		missing = append(missing, loss{minor, "VolumeSnapshot in snapshot.storage.k8s.io/v1: " +
			"PVCs with a snapshot as their source fail. Install the snapshot CRDs and the snapshot controller"})
	}
	if s.CrossNamespace && f.NoGrants {
		missing = append(missing, loss{partial, "ReferenceGrant in gateway.networking.k8s.io/v1beta1: PVCs with a source " +
			"in another namespace fail. Install the CRD, or disable the feature gate CrossNamespaceVolumeDataSource"})
	}
	if (s.Modify || s.AttributesGate) && f.NoAttributesClasses {
		attributes := loss{minor, "VolumeAttributesClass in storage.k8s.io/v1: PVCs that use one fail. " +
			"Upgrade to Kubernetes 1.34, or enable storage.k8s.io/v1beta1"}
		if s.AttributesGate {
			attributes.impact = partial
		}
		missing = append(missing, attributes)
	}
	return missing
}

func (r *Report) checkCSIDriver(s Settings, f Facts) {
	const kind = "CSIDriver"
	switch {
	case apierrors.IsNotFound(f.CSIDriverErr):
		r.Add(Warning, kind, "there is no CSIDriver object %s: Kubernetes uses defaults for the driver", s.Driver)
	case f.CSIDriverErr != nil: // it may make the scheduler wait for storage capacity that nobody publishes
		late := slices.ContainsFunc(classesOf(s.Driver, f.Classes), func(c storagev1.StorageClass) bool {
			return provisioning.WaitsForConsumer(&c)
		})
		r.unread(kind, f.CSIDriverErr, late && !s.Capacity)
	case s.Capacity && (f.CSIDriver.Spec.StorageCapacity == nil || !*f.CSIDriver.Spec.StorageCapacity):
		r.Add(Warning, kind, "spec.storageCapacity of CSIDriver %s is not true: the scheduler ignores the published storage capacity", s.Driver)
	default:
		r.Add(OK, kind, "the CSIDriver object %s exists", s.Driver)
	}
}

func (r *Report) checkLease(s Settings, f Facts) {
	const kind = "LeaderLease"
	lease, without, elects := s.election()
	l := s.leadership(f)
	switch holder := l.Holder; {
	case elects && len(validation.IsDNS1123Subdomain(lease)) > 0:
		r.add(without.impact, kind, "the driver's name results in %q, which is not a valid Lease name, so %s: name the driver %s, "+
			"or run one replica without leader election", lease, without.text, strings.ToLower(s.Driver))
	case f.leaders.rivalry.State == locate.Down:
		r.add(impact{result: Failed, works: No, crashSafe: No}, kind, "%s", f.leaders.rivalry.Cause)
	case f.leaders.err != nil && !apierr.Refused(f.leaders.err):
		r.add(undecided, kind, "%v", f.leaders.err)
	case f.LeaseErr != nil && !apierrors.IsNotFound(f.LeaseErr):
		r.unread(kind, f.LeaseErr, s.LeaderElection || !s.Node)
	case s.Node && !s.LeaderElection: // an instance on each node
	case s.health(f).Reason == locate.ReasonNoLeader: // checkHealth reports it
	case s.beside && s.LeaderElection && l.Health().State == locate.Down:
		r.add(fatal, kind, "the sidecar in this container is running, but %v", l.Err)
	case holder == "":
		r.Add(OK, kind, "Lease %s/%s is not held", s.Namespace, lease)
	case s.LeaderElection:
		r.Add(OK, kind, "%s holds Lease %s/%s: another replica takes over when it stops", holder, s.Namespace, lease)
	default:
		r.add(partial, kind, "%s holds Lease %s/%s, and this sidecar would work at the same time: add --leader-election",
			holder, s.Namespace, lease)
	}
}
