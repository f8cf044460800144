package check

// This file reads two facts about Leases: whether the sidecar can create one, and who holds the
// driver's leader lease in any namespace.

import (
	"context"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
)

// readLeaseCreation finds out whether the sidecar can create Leases in the namespace. The client
// caller has the user's permissions, and account has the sidecar's.
func (f *ClusterFacts) readLeaseCreation(ctx context.Context, caller, account kubernetes.Interface, namespace string) {
	_, f.namespaceErr = caller.CoreV1().Namespaces().Get(ctx, namespace, metav1.GetOptions{})

	if f.impersonationDenied {
		f.leaseDryRunErr = errImpersonationDenied
		return
	}
	f.leaseDryRunErr = dryRunLeaseCreation(ctx, account, namespace)
}

// dryRunLeaseCreation creates a Lease in a dry run. That reveals what an access review doesn't: a
// missing or terminating namespace, a quota, or an admission policy.
func dryRunLeaseCreation(ctx context.Context, account kubernetes.Interface, namespace string) error {
	create := permission{
		Verb:      "create",
		Group:     coordinationv1.GroupName,
		Resource:  "leases",
		Namespace: namespace,
	}
	allowed, err := isAllowed(ctx, reviewAsSelf(account), create)
	if err != nil && !apierr.Refused(err) {
		return err
	}
	if !allowed {
		return nil // checkRights reports the missing permission.
	}

	lease := &coordinationv1.Lease{Name: "csi-provisioner-dry-run"}
	dryRun := metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
	_, err = account.CoordinationV1().Leases(namespace).Create(ctx, lease, dryRun)
	return err
}

// clusterLeaders describes the leader leases of one driver in all namespaces.
type clusterLeaders struct {
	// leader is the holder of one of those Leases. Its Holder is empty if none is held.
	leader locate.Leadership
	// conflict has the State locate.Down if Leases in several namespaces are held at once.
	conflict locate.Health
	// err is the error from listing the Leases.
	err error
}

// readClusterLeaders lists the driver's leader leases in all namespaces. It returns the zero value
// if the name of those Leases is unknown.
func readClusterLeaders(ctx context.Context, survey locate.Survey, settings Settings) clusterLeaders {
	driver := settings.Driver
	if driver == "" && settings.deployed != nil && settings.deployed.Lease != nil {
		// The name of the Lease that the pods hold can stand in for the unknown name of the driver,
		// because a driver with that name would have the same Lease.
		driver = settings.deployed.Lease.Name
	}
	if driver == "" {
		return clusterLeaders{}
	}

	requested := time.Now()
	list := survey.Client.CoordinationV1().Leases(metav1.NamespaceAll).List
	leases, err := locate.All[coordinationv1.Lease](ctx, locate.Named("leases", election.LeaseName(driver)), list)
	asOf := survey.Clock.At(requested)
	inventory := &locate.Inventory{Leases: leases, LeasesAsOf: asOf}

	// The survey tells whether a leader in another namespace is an impostor, and otherwise names its
	// workload. It lists all pods, which may take more memory than a sidecar's container has, so it is
	// skipped there.
	_, hasSeveralLeaders := inventory.Rivalry(driver)
	leader := inventory.Leadership(driver, nil)
	leadsElsewhere := leader.Holder != "" && leader.Namespace != settings.Namespace
	if (hasSeveralLeaders || leadsElsewhere) && !settings.inSidecarContainer {
		if inventory = settings.inventory; inventory == nil {
			inventory = survey.Read(ctx)
		}
		inventory.Leases = slices.DeleteFunc(leases, inventory.Ignores)
		inventory.LeasesAsOf = asOf
		inventory.Assign(driver)
	}

	conflict, _ := inventory.Rivalry(driver)
	return clusterLeaders{
		leader:   inventory.Leadership(driver, nil),
		conflict: conflict,
		err:      err,
	}
}
