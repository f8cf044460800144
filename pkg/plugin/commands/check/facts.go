package check

import (
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/sets"
)

// ClusterFacts are what the checks know about the cluster. Except for the first, a failed request doesn't
// end the command: its error is stored in the last field of its group, and becomes the result of a
// check.
type ClusterFacts struct {
	// User is the name of the user whose permissions are checked. It is empty if the API server
	// does not reveal the name.
	User string
	// Rights are the results of the access reviews for the roles that the sidecar needs.
	Rights []Rights
	// impersonationDenied means that the caller may not act as the sidecar's service account, and
	// can only ask which permissions that account has.
	impersonationDenied bool

	// NoSnapshots means that the API server does not serve VolumeSnapshots.
	NoSnapshots bool
	// NoGrants means that the API server does not serve ReferenceGrants.
	NoGrants bool
	// NoAttributesClasses means that the API server does not serve VolumeAttributesClasses.
	NoAttributesClasses bool
	KindsErr            error

	// Classes are the StorageClasses of all drivers.
	Classes    []storagev1.StorageClass
	ClassesErr error

	// CSIDriver is the driver's CSIDriver object.
	CSIDriver    *storagev1.CSIDriver
	CSIDriverErr error

	// Nodes is the number of nodes on which the driver is registered.
	Nodes int
	// noTopologyKeys means that the driver is registered, but on no node with topology keys.
	noTopologyKeys bool
	// missingNodeLabels lists the driver's topology keys for a message, if no Node has them as
	// labels. Otherwise it is empty.
	missingNodeLabels string
	NodesErr          error

	// worksWithoutTopology means that the workload's pods have shown that the driver doesn't need
	// the topology of nodes.
	worksWithoutTopology bool

	// classesWithCapacity are the names of the classes that have a CSIStorageCapacity object. They
	// are read only if the scheduler needs such objects and this sidecar publishes none.
	classesWithCapacity sets.Set[string]
	capacityErr         error

	// Lease is the Lease that the sidecar competes for, in the namespace of its Leases.
	Lease    *coordinationv1.Lease
	LeaseErr error

	// Pod is the sidecar's pod. It is read only if no workload is checked.
	Pod    *corev1.Pod
	PodErr error

	// account is the sidecar's service account. It is read only if a workload is checked.
	account    *corev1.ServiceAccount
	accountErr error

	// namespaceErr is the error from reading the namespace of the Leases. A sidecar's service
	// account has no permission to read it.
	namespaceErr error
	// leaseDryRunErr is the error from creating a Lease in a dry run.
	leaseDryRunErr error

	// now is the time by the API server's clock.
	now time.Time

	// The command reads the remaining fields itself, after read has returned.

	// secretProblems holds the problems with provisioner Secrets, by the name of the StorageClass.
	secretProblems map[string]classProblem
	// clusterLeaders describes the driver's leader leases in all namespaces.
	clusterLeaders clusterLeaders
	// claimMistakes are the incorrect settings on the driver's PVCs.
	claimMistakes claimMistakes
	// logErr is the error from reading the log of a sidecar without leader election.
	logErr error
}
