package preflight

import (
	"context"
	"errors"
	"fmt"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/election"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/serverclock"
)

// Facts are read from the API server. An error field is set if the facts before it could not be read.
type Facts struct {
	// User is the name of the user whose rights are checked, empty if the API server does not tell it.
	User string
	// Rights are those that the settings need.
	Rights []Rights
	// NoSnapshots and NoGrants report that the API server does not serve VolumeSnapshots or ReferenceGrants.
	NoSnapshots, NoGrants bool
	// NoAttributesClasses reports the same for VolumeAttributesClasses.
	NoAttributesClasses bool
	KindsErr            error
	Classes             []storagev1.StorageClass
	ClassesErr          error
	CSIDriver           *storagev1.CSIDriver
	CSIDriverErr        error
	// Nodes is the number of nodes on which the driver is registered.
	Nodes    int
	NodesErr error
	Lease    *coordinationv1.Lease
	LeaseErr error
	Pod      *corev1.Pod
	PodErr   error

	now time.Time
	// keyless means that the driver is registered, but nowhere with topology keys.
	keyless bool
	// unlabeled has the driver's topology keys if no Node has them as labels.
	unlabeled string
	// servedWithoutTopology means that the pods of the workload have shown that the driver needs no topology of nodes.
	servedWithoutTopology bool
	// withCapacity has the classes with a CSIStorageCapacity object. It is read only if the sidecar publishes none.
	withCapacity sets.Set[string]
	capacityErr  error
	// secrets has what is wrong with provisioner Secrets, by the names of their classes.
	secrets map[string]obstacle
	// account is the service account of a workload.
	account    *corev1.ServiceAccount
	accountErr error
	// notImpersonated means that the caller may not act as that service account, and can only ask for its rights.
	notImpersonated bool
	// namespaceErr is the error of reading the namespace of the Leases, which a sidecar has no right to.
	namespaceErr error
	// newLeaseErr is the error of creating a Lease in a dry run.
	newLeaseErr error
	leaders     leaders
	claims      claimMistakes
	// logErr is the error from reading the log of a sidecar without leader election.
	logErr error
}

// Read reads the facts for a sidecar with the rights of client. It returns an error only if the API server cannot be
// reached.
func Read(ctx context.Context, client kubernetes.Interface, s Settings) (Facts, error) {
	return ReadAs(ctx, client, client, s)
}

// ReadAs is Read for a caller with other rights: client reads the objects, and account has the rights of the sidecar.
func ReadAs(ctx context.Context, client, account kubernetes.Interface, s Settings) (Facts, error) {
	classes, err := client.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	f := Facts{now: serverclock.Of(client).Now()}
	switch {
	case err == nil:
		f.Classes = classes.Items
	case apierrors.IsForbidden(err):
		f.ClassesErr = err
	default:
		return f, fmt.Errorf("query the API server: %w", err)
	}
	f.readKinds(ctx, client)
	if s.Driver != "" {
		f.CSIDriver, f.CSIDriverErr = client.StorageV1().CSIDrivers().Get(ctx, s.Driver, metav1.GetOptions{})
		f.NodesErr = f.readNodes(ctx, client, s.Driver)
		lease, _, _ := s.election()
		f.Lease, f.LeaseErr = client.CoordinationV1().Leases(s.Namespace).Get(ctx, lease, metav1.GetOptions{})
	}
	if s.Sidecar != nil {
		accounts := client.CoreV1().ServiceAccounts(s.Sidecar.Namespace)
		f.account, f.accountErr = accounts.Get(ctx, s.Sidecar.ServiceAccount, metav1.GetOptions{})
	} else if s.Pod != "" {
		f.Pod, f.PodErr = client.CoreV1().Pods(s.PodNamespace).Get(ctx, s.Pod, metav1.GetOptions{})
	}
	f.readForClasses(ctx, client, s)

	f.User = User(ctx, account)
	review := reviewAsSelf(account)
	if f.User == "" && s.Sidecar != nil {
		// Every user may review their own rights, also before Kubernetes 1.28. So a refusal is that of the impersonation.
		_, err := review(ctx, right{Verb: "list", Resource: "persistentvolumes"})
		if f.notImpersonated = apierrors.IsForbidden(err); f.notImpersonated {
			f.User, review = s.Sidecar.User(), reviewAsCaller(client, s.Sidecar)
		}
	}
	for _, n := range s.needs(f) {
		f.Rights = append(f.Rights, reviewRole(ctx, review, n)...)
	}
	if _, _, elects := s.election(); elects || s.OperationLeases {
		_, f.namespaceErr = client.CoreV1().Namespaces().Get(ctx, s.Namespace, metav1.GetOptions{})
		f.newLeaseErr = errNotImpersonated
		if !f.notImpersonated {
			f.newLeaseErr = tryLease(ctx, account, s.Namespace)
		}
	}
	return f, nil
}

// leaders is what the leader leases of a driver in all namespaces show.
type leaders struct {
	// leader holds one of them, and rivalry is Down if several are held.
	leader  locate.Leadership
	rivalry locate.Health
	err     error
}

func readLeaders(ctx context.Context, survey locate.Survey, s Settings) leaders {
	name := s.Driver
	if name == "" && s.deployed != nil && s.deployed.Lease != nil {
		name = s.deployed.Lease.Name // A driver of this name would have the same lease.
	}
	if name == "" {
		return leaders{}
	}
	list := survey.Client.CoordinationV1().Leases(metav1.NamespaceAll).List
	leases, err := locate.All[coordinationv1.Lease](ctx, locate.Named("leases", election.LeaseName(name)), list)
	inventory, now := &locate.Inventory{Leases: leases}, serverclock.Of(survey.Client).Now()
	// The survey only names the workloads. Its list of all pods may be too much for the memory of a sidecar's container.
	if _, several := inventory.Rivalry(name, now); several && !s.beside {
		inventory = survey.Read(ctx)
		inventory.Leases = leases
		inventory.Assign(name)
	}
	rivalry, _ := inventory.Rivalry(name, now)
	return leaders{leader: inventory.Leadership(name, nil, now), rivalry: rivalry, err: err}
}

// User returns the name of a client's user. It is empty if the API server does not tell it, as before Kubernetes 1.28.
func User(ctx context.Context, client kubernetes.Interface) string {
	reviews := client.AuthenticationV1().SelfSubjectReviews()
	review, err := reviews.Create(ctx, &authenticationv1.SelfSubjectReview{}, metav1.CreateOptions{})
	if err != nil {
		return ""
	}
	return review.Status.UserInfo.Username
}

func (f *Facts) readKinds(ctx context.Context, client kubernetes.Interface) {
	lacks := func(groupVersion, kind string) bool {
		served, err := cluster.HasKind(ctx, client.Discovery(), groupVersion, kind)
		f.KindsErr = errors.Join(f.KindsErr, err)
		return !served
	}
	f.NoSnapshots = lacks("snapshot.storage.k8s.io/v1", "VolumeSnapshot")
	f.NoGrants = lacks("gateway.networking.k8s.io/v1beta1", "ReferenceGrant")
	f.NoAttributesClasses = lacks("storage.k8s.io/v1", "VolumeAttributesClass") &&
		lacks("storage.k8s.io/v1beta1", "VolumeAttributesClass")
}

// tryLease creates a Lease in a dry run. This shows what rights do not: a missing or terminating namespace, a quota,
// an admission policy.
func tryLease(ctx context.Context, account kubernetes.Interface, namespace string) error {
	create := right{Verb: "create", Group: coordinationv1.GroupName, Resource: "leases", Namespace: namespace}
	switch ok, err := allowed(ctx, reviewAsSelf(account), create, false); {
	case err != nil && !apierr.Refused(err):
		return err
	case !ok:
		return nil // the review of the roles reports it
	}
	lease := &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: "csi-provisioner-dry-run"}}
	dryRun := metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
	_, err := account.CoordinationV1().Leases(namespace).Create(ctx, lease, dryRun)
	return err
}
