package query

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/csi-sidecars/external-provisioner/pkg/driver"
)

// driverWait is how long a command waits for the driver.
const driverWait = 5 * time.Second

// HasSocket reports whether the driver's socket is expected here. On a workstation it is not, even if the sidecar's
// --csi-address was pasted.
func (o *Base) HasSocket() bool {
	sign := strings.TrimPrefix(o.Connection.CSIAddress, "unix://")
	if o.IsSet("csi-address") {
		sign = filepath.Dir(sign) // a driver that has ended may have removed its socket
	}
	_, err := os.Stat(sign)
	return o.BesideSidecar || err == nil
}

// ConnectDriver returns the identity of the driver, and the connection, which the caller closes. The connection is nil
// with --driver.
func (o *Base) ConnectDriver(ctx context.Context) (driver.Identity, *driver.Driver, error) {
	if o.Driver != "" {
		identity, err := IdentityOf(o.Driver, o.capabilities)
		return identity, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, driverWait)
	defer cancel()
	d, err := driver.Connect(ctx, o.DriverConfig())
	switch {
	case err == nil:
		return d.Identity(), d, nil
	case o.BesideSidecar:
		err = fmt.Errorf("%w; read the log of the driver's container", err)
	case o.Own.Lookup("capabilities") != nil:
		err = fmt.Errorf("%w; where the driver's socket cannot be reached, specify --driver and --capabilities", err)
	case o.Own.Lookup("driver") != nil:
		err = fmt.Errorf("%w; where the driver's socket cannot be reached, specify --driver", err)
	default:
		err = fmt.Errorf("%w; %s needs the driver's socket: run it in the sidecar's pod", err, o.Name)
	}
	return driver.Identity{}, nil, err
}

// controllerCapabilities are the numbers by name, with one that drivers still announce although CSI has dropped its name.
var controllerCapabilities = func() map[string]int32 {
	all := maps.Clone(csi.ControllerServiceCapability_RPC_Type_value)
	all["VOLUME_CONDITION"] = 11
	return all
}()

// IdentityOf returns the identity of a driver with these plugin and controller capabilities. The error for unknown ones
// lists the known.
func IdentityOf(name string, capabilities []string) (driver.Identity, error) {
	id := driver.Identity{Name: name, Plugin: driver.PluginSet{}, Controller: driver.ControllerSet{}}
	var unknown []string
	for _, capability := range capabilities {
		capability = strings.TrimSpace(capability)
		if value := controllerCapabilities[capability]; value != 0 {
			id.Controller[csi.ControllerServiceCapability_RPC_Type(value)] = struct{}{}
			id.Plugin[csi.PluginCapability_Service_CONTROLLER_SERVICE] = struct{}{}
		} else if value, ok := csi.PluginCapability_Service_Type_value[capability]; ok && value != 0 {
			id.Plugin[csi.PluginCapability_Service_Type(value)] = struct{}{}
		} else if capability != "" {
			unknown = append(unknown, capability)
		}
	}
	if len(unknown) > 0 {
		return id, fmt.Errorf("unknown %s; valid values are %s",
			strings.Join(unknown, ", "), strings.Join(knownCapabilities(), ", "))
	}
	return id, nil
}

// knownCapabilities returns the names of all capabilities, sorted.
func knownCapabilities() []string {
	names := append(slices.Collect(maps.Keys(controllerCapabilities)),
		slices.Collect(maps.Keys(csi.PluginCapability_Service_Type_value))...)
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "UNKNOWN" })
}

// CapabilityNames returns the names of the driver's capabilities, sorted.
func CapabilityNames(id driver.Identity) []string {
	names := []string{}
	for c := range id.Plugin {
		names = append(names, capabilityName("plugin", csi.PluginCapability_Service_Type_value, int32(c)))
	}
	for c := range id.Controller {
		names = append(names, capabilityName("controller", controllerCapabilities, int32(c)))
	}
	slices.Sort(names)
	return names
}

func capabilityName(kind string, known map[string]int32, number int32) string {
	for name, value := range known {
		if value == number {
			return name
		}
	}
	return fmt.Sprintf("unknown %s capability %d", kind, number)
}
