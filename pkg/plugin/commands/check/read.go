package check

// This file reads the ClusterFacts from the API server, for Evaluate to check.

import (
	"context"
	"fmt"
	"maps"
	"slices"

	authenticationv1 "k8s.io/api/authentication/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
)

// read reads the facts. The clients of the caller read the objects, and the client account has the
// permissions of the sidecar. read returns an error only if its first request, which lists the
// StorageClasses, fails with anything but Forbidden. Other errors are stored in the ClusterFacts.
func read(ctx context.Context, callerClients *cluster.Clients, account kubernetes.Interface, settings Settings) (ClusterFacts, error) {
	caller := callerClients.Core
	var facts ClusterFacts
	if err := facts.readClasses(ctx, caller, settings.inventory); err != nil {
		return facts, fmt.Errorf("query the API server: %w", err)
	}
	// The Lease is judged as of this time, so it must be taken before the Lease is requested.
	facts.now = callerClients.Clock.Now()

	// Each of these reads writes to its own fields.
	var review reviewer
	locate.Together(
		func() { facts.readKinds(ctx, caller) },
		func() { facts.readDriverObjects(ctx, caller, settings) },
		func() { facts.readAccountOrPod(ctx, caller, settings) },
		func() { review = facts.chooseReviewer(ctx, caller, account, settings) },
	)
	if settings.lacksCapacityPublishing(facts) {
		facts.readCapacity(ctx, caller)
	}
	facts.readTopologyEvidence(ctx, caller, settings)

	// The permissions come after the objects, which determine the roles that the sidecar needs.
	facts.Rights = reviewRoles(ctx, review, settings.requiredRoles(facts))
	if settings.election().enabled || settings.OperationLeases {
		facts.readLeaseCreation(ctx, caller, account, settings.Namespace)
	}
	return facts, nil
}

// readClasses takes the StorageClasses from the inventory, or lists them if that is nil. As the first
// request, that list also shows whether the API server can be reached, and what its time is.
func (f *ClusterFacts) readClasses(ctx context.Context, client kubernetes.Interface, inventory *locate.Inventory) error {
	if inventory != nil {
		for _, name := range slices.Sorted(maps.Keys(inventory.Classes)) {
			f.Classes = append(f.Classes, *inventory.Classes[name])
		}
		return nil
	}

	classes, err := client.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	switch {
	case err == nil:
		f.Classes = classes.Items
	case apierrors.IsForbidden(err):
		f.ClassesErr = err
	default:
		return err
	}
	return nil
}

// readDriverObjects reads what is found by the driver's name: the CSIDriver, the registrations on
// nodes, and the Lease.
func (f *ClusterFacts) readDriverObjects(ctx context.Context, client kubernetes.Interface, settings Settings) {
	if settings.Driver == "" {
		return
	}
	drivers := client.StorageV1().CSIDrivers()
	leases := client.CoordinationV1().Leases(settings.Namespace)
	locate.Together(
		func() { f.CSIDriver, f.CSIDriverErr = drivers.Get(ctx, settings.Driver, metav1.GetOptions{}) },
		func() { f.NodesErr = f.readNodes(ctx, client, settings) },
		func() { f.Lease, f.LeaseErr = leases.Get(ctx, settings.election().leaseName, metav1.GetOptions{}) },
	)
}

// readAccountOrPod reads the service account of a workload. Without a workload, it reads the
// sidecar's pod, if the pod's name is known.
func (f *ClusterFacts) readAccountOrPod(ctx context.Context, client kubernetes.Interface, settings Settings) {
	if settings.Sidecar != nil {
		accounts := client.CoreV1().ServiceAccounts(settings.Sidecar.Namespace)
		f.account, f.accountErr = accounts.Get(ctx, settings.Sidecar.ServiceAccount, metav1.GetOptions{})
	} else if settings.Pod != "" {
		f.Pod, f.PodErr = client.CoreV1().Pods(settings.PodNamespace).Get(ctx, settings.Pod, metav1.GetOptions{})
	}
}

// readCapacity finds the StorageClasses for which a CSIStorageCapacity object exists.
func (f *ClusterFacts) readCapacity(ctx context.Context, client kubernetes.Interface) {
	f.classesWithCapacity = sets.New[string]()
	addClass := func(capacity *storagev1.CSIStorageCapacity) {
		f.classesWithCapacity.Insert(capacity.StorageClassName)
	}

	query := locate.Query{Resource: "csistoragecapacities"}
	f.capacityErr = locate.EachIn(ctx, query, client.StorageV1().CSIStorageCapacities, addClass)
}

// User returns the name of a client's user. It returns "" if the API server does not reveal the
// name, as before Kubernetes 1.28.
func User(ctx context.Context, client kubernetes.Interface) string {
	reviews := client.AuthenticationV1().SelfSubjectReviews()
	review, err := reviews.Create(ctx, &authenticationv1.SelfSubjectReview{}, metav1.CreateOptions{})
	if err != nil {
		return ""
	}
	return review.Status.UserInfo.Username
}
