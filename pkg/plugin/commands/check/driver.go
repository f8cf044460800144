package check

// This file finds out which CSI driver the sidecar serves. Each of its functions adds one check,
// which says how the driver is known or why it isn't.

import (
	"context"
	"errors"
	"io/fs"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// identifyDriver returns the driver of a workload. The identity's Name is empty if the driver is
// unknown. It also returns the inventory of the cluster, or nil if it needed none.
func (c *command) identifyDriver(
	ctx context.Context, report *Report, clients *cluster.Clients, deployed *locate.Deployed,
) (driver.Identity, *locate.Inventory) {
	if c.Driver != "" || c.IsSet("csi-address") {
		return c.checkDriver(ctx, report), nil
	}

	// The driver can't be asked, because the workload's socket path means nothing on this machine.
	survey := locate.Survey{
		Client:     clients.Caches,
		Clock:      clients.Clock,
		Caller:     c.Options,
		Fallback:   deployed.Pod.Namespace,
		SkipRights: true,
	}
	inventory := survey.Read(ctx)
	return driver.Identity{Name: inferDriverName(report, inventory, deployed)}, inventory
}

// inferDriverName infers the name of a workload's driver from the objects in the cluster, as the
// command status does. It returns "" if they don't identify one driver.
func inferDriverName(report *Report, inventory *locate.Inventory, deployed *locate.Deployed) string {
	const checkType = "Driver"
	const nameUnknown = "the driver's name is not known: "

	inventory.Identify(deployed)
	switch {
	case deployed.Driver != "":
		report.Add(OK, checkType, "%s, because %s", deployed.Driver, deployed.Evidence)
	case deployed.Lease != nil:
		report.Add(Unknown, checkType,
			nameUnknown+"no CSIDriver object or StorageClass names the driver of its leader lease")
	case len(deployed.Candidates) > 0:
		report.Add(Unknown, checkType,
			nameUnknown+"add --driver=%s", strings.Join(deployed.Candidates, " or --driver="))
	case inventory.Err() != nil:
		report.Add(Unknown, checkType, nameUnknown+"%s", strings.ReplaceAll(inventory.Err().Error(), "\n", "; "))
	default:
		report.Add(Unknown, checkType, nameUnknown+"no CSIDriver object or StorageClass names a driver")
	}
	return deployed.Driver
}

// checkDriver returns the identity of the driver, from --driver and --capabilities or else from the
// driver's socket, and checks that the driver can provision volumes. The identity's capabilities
// are nil if they are unknown.
func (c *command) checkDriver(ctx context.Context, report *Report) driver.Identity {
	const checkType = "Driver"

	if c.Driver != "" && !c.Own.Changed("capabilities") {
		report.Add(OK, checkType, "%s, because --driver names it", c.Driver)
		return driver.Identity{Name: c.Driver}
	}

	identity, connection, err := c.ConnectDriver(ctx)
	if connection != nil {
		defer connection.Close()
	}
	capabilities := options.CapabilitiesOf(identity, c.Gates())

	switch {
	case c.BesideSidecar && errors.Is(err, fs.ErrPermission):
		// The sidecar in this container runs as the same user, so it can't open the socket either.
		report.addWithImpact(impact{result: Failed, works: No, crashSafe: Undecided}, checkType, "%v", err)
	case err != nil:
		report.AddObstacle(Failed, checkType, "%v", err)
	case !capabilities.ControllerService || !capabilities.CreateDeleteVolume:
		report.Add(Failed, checkType,
			"%s lacks the capability CONTROLLER_SERVICE or CREATE_DELETE_VOLUME, so it cannot provision volumes",
			identity.Name)
	default:
		report.Add(OK, checkType, "%s has %s", identity.Name, strings.Join(query.CapabilityNames(identity), ", "))
	}
	return identity
}
