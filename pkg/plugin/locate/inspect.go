package locate

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"golang.org/x/sync/errgroup"
	authorizationv1 "k8s.io/api/authorization/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/util/workqueue"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// This file reads what a pod spec alone does not show about a sidecar: its options, which may
// depend on ConfigMaps, and the permissions of its service account.

// Rights is the result of reviewing the RBAC permissions of a sidecar's service account.
type Rights struct {
	// Account is the service account, as NAMESPACE/NAME.
	Account string
	// Denied are the missing permissions without which nothing is provisioned, such as
	// "list storageclasses".
	Denied []string
	// DeniedLeases are the missing permissions on Leases.
	DeniedLeases []string
}

// maxParallelOptions is how many sidecars have their options read at a time. Each may hold several
// ConfigMaps in memory.
const maxParallelOptions = 8

// inspectAll reads the options and permissions of the inventory's sidecars, and sets the impostors aside.
func (s Survey) inspectAll(ctx context.Context, inv *Inventory) {
	s.reviewAccess(ctx, inv.Sidecars...)

	// A tenant could hold up a rescue with large ConfigMaps, so those of denied sidecars aren't read yet.
	// Each sidecar is visited even after ctx has ended, so that it gets an error instead of no options.
	workqueue.ParallelizeUntil(context.WithoutCancel(ctx), maxParallelOptions, len(inv.Sidecars), func(i int) {
		sidecar := inv.Sidecars[i]
		if sidecar.isDenied() {
			found, err := workload.AsStarted(sidecar.Pod, sidecar.Container.Name)
			s.setOptions(sidecar, found, err)
		} else {
			s.readOptions(ctx, sidecar)
		}
	})
	inv.setImpostorsAside()
	if s.SkipRights {
		return
	}

	denied := lists.Filter(inv.Sidecars, (*Deployed).isDenied)
	workqueue.ParallelizeUntil(ctx, maxParallelOptions, len(denied), func(i int) { s.readOptions(ctx, denied[i]) })

	var inspecting sync.WaitGroup
	for _, sidecar := range inv.Sidecars {
		inspecting.Go(func() { s.readRightsAndLog(ctx, sidecar) })
	}
	inspecting.Wait()
}

// ErrDoubtfulLeader means that only an Inventory can tell whether the holder of a Lease is real.
var ErrDoubtfulLeader = errors.New("the leader may be an impostor")

// InspectLeader returns the sidecar in the pod that holds the leader Lease, without reading an
// Inventory. It returns ErrDoubtfulLeader if that is not enough.
func (s Survey) InspectLeader(ctx context.Context, pod *corev1.Pod, leadership Leadership) (*Deployed, error) {
	deployed := &Deployed{Workload: workload.OfPod(pod), Pods: []*corev1.Pod{pod}}
	s.reviewAccess(ctx, deployed)
	// Only the other workloads can show whether an unreviewed one has a competitor.
	if leadership.isContested || deployed.access != accessPermitted {
		return nil, ErrDoubtfulLeader
	}

	var err error
	deployed.Container, err = workload.Container(&pod.Spec, "")
	if err != nil {
		return nil, fmt.Errorf("pod %s: %w", pod.Name, err)
	}
	s.readOptions(ctx, deployed)
	if !deployed.mayUseLease(leadership.Namespace, leadership.Holder) {
		// Anybody can put the name of this pod into a Lease of another namespace.
		return nil, ErrDoubtfulLeader
	}

	s.readRightsAndLog(ctx, deployed)
	return deployed, nil
}

// readOptions fills in the sidecar's options.
func (s Survey) readOptions(ctx context.Context, deployed *Deployed) {
	sidecar, err := workload.Find(ctx, s.Client, deployed.Pod, deployed.Container.Name)
	s.setOptions(deployed, sidecar, err)
}

// setOptions parses the options of a sidecar that was found, or stores the error of finding it.
func (s Survey) setOptions(deployed *Deployed, sidecar *workload.Sidecar, err error) {
	if err != nil {
		deployed.Options = nil
		deployed.OptionsErr = err
		return
	}
	deployed.Options, err = sidecar.Options(s.Caller)
	if err != nil {
		deployed.OptionsErr = err
		return
	}
	deployed.OptionsErr = errors.Join(deployed.Options.Unresolved...)
}

// readRightsAndLog fills in the permissions of a sidecar whose options and access are read, and reads
// its log if necessary.
func (s Survey) readRightsAndLog(ctx context.Context, deployed *Deployed) {
	// A sidecar with a kubeconfig of its own might not act as its service account.
	if deployed.Options == nil || deployed.Options.OwnKubeconfig {
		return
	}
	Together(
		func() { deployed.Rights = s.reviewPermissions(ctx, deployed) },
		// If the log cannot be read, it stays unconfirmed which program the sidecar runs. The command
		// "check --serving" reports the error.
		func() { _ = deployed.ReadLog(ctx, s.Client) },
	)
}

// reviewPermissions asks the API server about the permissions that are missing most often; the
// command "check" asks about all. It returns nil if any review fails.
func (s Survey) reviewPermissions(ctx context.Context, deployed *Deployed) *Rights {
	if deployed.isUnreviewed() {
		return nil
	}
	leaseNamespace := deployed.LeaseNamespace()
	permissions := []authorizationv1.ResourceAttributes{
		{Verb: "list", Resource: "persistentvolumeclaims"},
		{Verb: "list", Resource: "persistentvolumes"},
		{Verb: "list", Resource: "storageclasses", Group: storagev1.GroupName},
		{Verb: "create", Resource: "leases", Group: coordinationv1.GroupName, Namespace: leaseNamespace},
		{Verb: "update", Resource: "leases", Group: coordinationv1.GroupName, Namespace: leaseNamespace},
	}

	account := workload.AccountOf(deployed.Pod)
	allowed := make([]bool, len(permissions))
	var reviewing errgroup.Group
	for i, permission := range permissions {
		reviewing.Go(func() (err error) {
			allowed[i], err = account.May(ctx, s.Client, permission)
			return err
		})
	}
	if reviewing.Wait() != nil {
		return nil
	}

	rights := &Rights{Account: account.String()}
	for i, permission := range permissions {
		if allowed[i] {
			continue
		}

		if permission.Resource == "leases" {
			rights.DeniedLeases = append(rights.DeniedLeases, permission.Verb+" leases")
		} else {
			rights.Denied = append(rights.Denied, permission.Verb+" "+permission.Resource)
		}
	}

	if deployed.isDenied() {
		rights.Denied = append(rights.Denied, CreateVolumes.Verb+" "+CreateVolumes.Resource)
	}
	return rights
}
