package deleted

import (
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
)

// askAdministrator names no role: undelete needs to patch PersistentVolumes, which gives access to
// the data of every tenant.
const askAdministrator = "keep the pods running, and ask an administrator to run undelete"

// ifNotPermitted is conditional, because an admission policy refuses with the same status as RBAC.
const ifNotPermitted = "If you lack the permission, " + askAdministrator

func mayLackPermission(err error) bool { return apierrors.IsForbidden(err) && !apierr.OverQuota(err) }

// withAdministrator adds the way out to the error of a request that undelete was not allowed to send.
func withAdministrator(err error) error {
	if mayLackPermission(err) {
		return fmt.Errorf("%w. %s", err, ifNotPermitted)
	}
	return err
}

// withRole is withAdministrator for the commands that only read.
func withRole(err error) error {
	if mayLackPermission(err) {
		return fmt.Errorf("%w; ask for the ClusterRole of explain-rights.yaml. If a PVC was deleted by accident, %s", err, askAdministrator)
	}
	return err
}
