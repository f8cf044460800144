package explain

import (
	"context"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
)

// This file finds the name and the capabilities of the CSI driver. They come from its socket, from
// the flags or, failing both, from the objects in the cluster.

// identifyDriver takes the driver's identity from --capabilities, or asks the driver through its
// socket. If neither is available, inv.identity stays nil.
func (inv *invocation) identifyDriver(ctx context.Context) error {
	hasCapabilitiesFlag := inv.Own.Changed("capabilities")
	if !hasCapabilitiesFlag {
		usesSocket := inv.Driver == "" && inv.HasSocket()
		if !usesSocket {
			return nil
		}
	}

	identity, connection, err := inv.ConnectDriver(ctx)
	if err == nil {
		inv.Driver = identity.Name
		inv.identity = &identity
		inv.connection = connection
		return nil
	}

	// With --all-namespaces, nothing else tells which claims belong to the socket's driver.
	if inv.all || ctx.Err() != nil {
		return err
	}

	// A single object names its driver, so it can still be explained.
	inv.driverErr = err
	inv.Node.Enabled = false // Only the driver knows the topology of its node.
	return nil
}

// driverOfObject returns the name of the driver whose checks apply to the named PVC or
// PersistentVolume. A driver from the socket or from --driver takes precedence over the object's.
func (inv *invocation) driverOfObject(ctx context.Context) (string, error) {
	if inv.Driver != "" {
		return inv.Driver, nil
	}

	if inv.pvName != "" {
		pv, err := inv.api.Core.CoreV1().PersistentVolumes().Get(ctx, inv.pvName, metav1.GetOptions{})
		if err != nil {
			return "", fmt.Errorf("read PersistentVolume %s: %w", inv.pvName, err)
		}
		return locate.VolumeDriver(pv), nil
	}

	claim, err := inv.uncachedExplainer().readClaim(ctx, inv.namespace, inv.claimName)
	if err != nil {
		return "", err
	}
	classes, err := inv.classes()
	return classes.DriverOf(claim), err
}

// assumeIdentity returns an identity for a driver that cannot be asked. The assumed driver has the
// capabilities that the object may need, and supports topology if a CSINode has topology keys for
// the driver.
func (inv *invocation) assumeIdentity(driverName string) (driver.Identity, error) {
	capabilities := []string{"CREATE_DELETE_VOLUME", "CREATE_DELETE_SNAPSHOT", "CLONE_VOLUME", "MODIFY_VOLUME"}
	if inv.BesideSidecar {
		// The sidecar's role may lack the permissions that further capabilities need.
		return query.IdentityOf(driverName, capabilities)
	}
	if inv.pvName != "" {
		return query.IdentityOf(driverName, append(capabilities, "PUBLISH_UNPUBLISH_VOLUME"))
	}

	hasTopology, err := inv.hasTopologyKeys(driverName)
	// A role needs the permission to list CSINodes only for drivers with topology.
	if err != nil && !apierrors.IsForbidden(err) {
		return driver.Identity{}, err
	}
	if hasTopology {
		capabilities = append(capabilities, "VOLUME_ACCESSIBILITY_CONSTRAINTS")
	}
	return query.IdentityOf(driverName, capabilities)
}

// hasTopologyKeys reports whether the driver has registered topology keys on any node. With an
// error, the result covers the CSINodes that were read until then. listCluster must have been called.
func (inv *invocation) hasTopologyKeys(driverName string) (bool, error) {
	for _, node := range inv.shared.csiNodes {
		for _, registered := range node.Spec.Drivers {
			if registered.Name == driverName && len(registered.TopologyKeys) > 0 {
				return true, inv.shared.csiNodesErr
			}
		}
	}
	return false, inv.shared.csiNodesErr
}
