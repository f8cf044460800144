package query

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/csi-sidecars/external-provisioner/pkg/driver"
)

// This file converts between a driver's capabilities and their names in the CSI specification, which
// appear in --capabilities and in the output.

// These maps give the number of each capability by its name. The number 0 is UNKNOWN in both.
var (
	pluginCapabilities     = csi.PluginCapability_Service_Type_value
	controllerCapabilities = controllerCapabilitiesByName()
)

// controllerCapabilitiesByName returns the controller capabilities of the specification, and one
// that drivers still announce although the specification has dropped its name.
func controllerCapabilitiesByName() map[string]int32 {
	numbers := maps.Clone(csi.ControllerServiceCapability_RPC_Type_value)
	numbers["VOLUME_CONDITION"] = 11
	return numbers
}

// IdentityOf returns the identity of a driver with the named plugin and controller capabilities. If
// some names are unknown, the error lists the valid ones.
func IdentityOf(name string, capabilities []string) (driver.Identity, error) {
	identity := driver.Identity{
		Name:       name,
		Plugin:     driver.PluginSet{},
		Controller: driver.ControllerSet{},
	}

	var unknown []string
	for _, capability := range capabilities {
		capability = strings.TrimSpace(capability)
		controllerNumber := controllerCapabilities[capability]
		pluginNumber := pluginCapabilities[capability]
		switch {
		case controllerNumber != 0:
			// Any controller capability implies that the driver has the controller service.
			identity.Controller[csi.ControllerServiceCapability_RPC_Type(controllerNumber)] = struct{}{}
			identity.Plugin[csi.PluginCapability_Service_CONTROLLER_SERVICE] = struct{}{}
		case pluginNumber != 0:
			identity.Plugin[csi.PluginCapability_Service_Type(pluginNumber)] = struct{}{}
		case capability != "":
			unknown = append(unknown, capability)
		}
	}

	if len(unknown) > 0 {
		return identity, fmt.Errorf("unknown %s; valid values are %s",
			strings.Join(unknown, ", "), strings.Join(knownCapabilities(), ", "))
	}
	return identity, nil
}

// knownCapabilities returns the names of all capabilities, sorted.
func knownCapabilities() []string {
	all := maps.Clone(controllerCapabilities)
	maps.Copy(all, pluginCapabilities)
	delete(all, "UNKNOWN")
	return slices.Sorted(maps.Keys(all))
}

// CapabilityNames returns the names of the driver's capabilities, sorted. The result is never nil.
func CapabilityNames(identity driver.Identity) []string {
	names := []string{}
	for capability := range identity.Plugin {
		names = append(names, capabilityName("plugin", pluginCapabilities, int32(capability)))
	}
	for capability := range identity.Controller {
		names = append(names, capabilityName("controller", controllerCapabilities, int32(capability)))
	}
	slices.Sort(names)
	return names
}

// capabilityName returns the name of the capability with that number, or a description if the number
// is not among the known ones.
func capabilityName(kind string, known map[string]int32, number int32) string {
	for name, knownNumber := range known {
		if knownNumber == number {
			return name
		}
	}
	return fmt.Sprintf("unknown %s capability %d", kind, number)
}
