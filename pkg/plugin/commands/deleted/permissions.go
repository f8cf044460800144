package deleted

import (
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
)

// This file adds advice to the errors of requests that the user may not be allowed to send.

// askAdministrator doesn't suggest asking for a role, because undelete needs to patch PVs, which
// gives access to the data of every tenant.
const askAdministrator = "keep the pods running, and ask an administrator to run undelete"

// ifNotPermitted says "if", because an admission policy refuses with the same status as RBAC.
const ifNotPermitted = "If you lack the permission, " + askAdministrator

// mayLackPermission reports whether the error is Forbidden for another reason than a quota.
func mayLackPermission(err error) bool { return apierrors.IsForbidden(err) && !apierr.OverQuota(err) }

// withAdministratorHint adds advice to an error of undelete if the user may lack a permission.
func withAdministratorHint(err error) error {
	if mayLackPermission(err) {
		return fmt.Errorf("%w. %s", err, ifNotPermitted)
	}
	return err
}

// withRoleHint is like withAdministratorHint, but for the commands that only read. It also names
// the role that those need.
func withRoleHint(err error) error {
	if mayLackPermission(err) {
		return fmt.Errorf("%w; ask for the ClusterRole of explain-rights.yaml. If a PVC was deleted by accident, %s",
			err, askAdministrator)
	}
	return err
}
