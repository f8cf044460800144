package locate

import (
	"context"
	"errors"
	"fmt"

	authorizationv1 "k8s.io/api/authorization/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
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

// Inspect returns the sidecar of one pod, without reading an Inventory.
func (s Survey) Inspect(ctx context.Context, pod *corev1.Pod) (*Deployed, error) {
	container, err := workload.Container(&pod.Spec, "")
	if err != nil {
		return nil, fmt.Errorf("pod %s: %w", pod.Name, err)
	}

	deployed := &Deployed{
		Workload:  workload.OfPod(pod),
		Container: container,
		Pods:      []*corev1.Pod{pod},
	}
	s.readDetails(ctx, deployed)
	return deployed, nil
}

// readDetails fills in the sidecar's options and permissions, and reads its log if necessary.
func (s Survey) readDetails(ctx context.Context, deployed *Deployed) {
	sidecar, err := workload.Find(ctx, s.Client, deployed.Pod, deployed.Container.Name)
	if err != nil {
		deployed.OptionsErr = err
		return
	}
	deployed.Options, err = s.Caller.OfSidecar(sidecar)
	if err != nil {
		deployed.OptionsErr = err
		return
	}
	deployed.OptionsErr = errors.Join(deployed.Options.Unresolved...)

	// A sidecar with a kubeconfig of its own might not act as its service account.
	if deployed.Options.OwnKubeconfig || s.SkipRights {
		return
	}
	deployed.Rights = s.reviewPermissions(ctx, sidecar, deployed.LeaseNamespace())

	// If the log cannot be read, it stays unconfirmed which program the sidecar runs. The command
	// "check --serving" reports the error.
	_ = deployed.ReadLog(ctx, s.Client)
}

// reviewPermissions asks the API server about the permissions that are missing most often; the
// command "check" asks about all. It returns nil if any review fails.
func (s Survey) reviewPermissions(ctx context.Context, sidecar *workload.Sidecar, leaseNamespace string) *Rights {
	permissions := []authorizationv1.ResourceAttributes{
		{Verb: "list", Resource: "persistentvolumeclaims"},
		{Verb: "list", Resource: "persistentvolumes"},
		{Verb: "list", Resource: "storageclasses", Group: storagev1.GroupName},
		{Verb: "create", Resource: "persistentvolumes"},
		{Verb: "create", Resource: "leases", Group: coordinationv1.GroupName, Namespace: leaseNamespace},
		{Verb: "update", Resource: "leases", Group: coordinationv1.GroupName, Namespace: leaseNamespace},
	}

	rights := &Rights{Account: sidecar.Namespace + "/" + sidecar.ServiceAccount}
	for _, permission := range permissions {
		allowed, err := sidecar.May(ctx, s.Client, permission)
		if err != nil {
			return nil
		}
		if allowed {
			continue
		}

		if permission.Resource == "leases" {
			rights.DeniedLeases = append(rights.DeniedLeases, permission.Verb+" leases")
		} else {
			rights.Denied = append(rights.Denied, permission.Verb+" "+permission.Resource)
		}
	}
	return rights
}
