package driver

import (
	"errors"
	"fmt"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/protobuf/proto"
	"k8s.io/apimachinery/pkg/util/sets"
)

// PluginSet and ControllerSet hold the capabilities that a CSI driver reports in
// GetPluginCapabilities and ControllerGetCapabilities. A nil set is empty.
type (
	PluginSet     = sets.Set[csi.PluginCapability_Service_Type]
	ControllerSet = sets.Set[csi.ControllerServiceCapability_RPC_Type]
)

// Identity is what the driver says about itself when the sidecar connects. A driver that restarts
// must come back with the same identity. Callers must not modify it.
type Identity struct {
	// Name is never empty.
	Name       string
	Plugin     PluginSet
	Controller ControllerSet
	// Node is the response to NodeGetInfo. It is nil unless Config.Node is set.
	Node *csi.NodeGetInfoResponse
}

// checkUnchanged compares the identity of a restarted driver with the original one. It returns an
// error that lists the differences, or nil if there are none.
func checkUnchanged(original, current Identity) error {
	var changes []string
	if original.Name != current.Name {
		changes = append(changes, fmt.Sprintf("its name was %q and is %q", original.Name, current.Name))
	}
	if !original.Plugin.Equal(current.Plugin) {
		changes = append(changes, fmt.Sprintf("its plugin capabilities were %v and are %v",
			capabilityNames(original.Plugin), capabilityNames(current.Plugin)))
	}
	if !original.Controller.Equal(current.Controller) {
		changes = append(changes, fmt.Sprintf("its controller capabilities were %v and are %v",
			capabilityNames(original.Controller), capabilityNames(current.Controller)))
	}

	// The node's ID isn't compared, because it isn't used and some drivers change it at each start.
	oldTopology := original.Node.GetAccessibleTopology()
	newTopology := current.Node.GetAccessibleTopology()
	if !proto.Equal(oldTopology, newTopology) {
		changes = append(changes, fmt.Sprintf("the topology of its node was %s and is %s",
			segmentsOf(oldTopology), segmentsOf(newTopology)))
	}

	if len(changes) == 0 {
		return nil
	}
	return errors.New(strings.Join(changes, "; "))
}

// segmentsOf returns the segments as text, sorted by key.
func segmentsOf(t *csi.Topology) string {
	if t == nil {
		return "none"
	}
	return fmt.Sprint(t.GetSegments())
}

// capabilityNames returns the names of the capabilities in the order of the CSI specification.
func capabilityNames[C interface {
	~int32
	fmt.Stringer
}](set sets.Set[C]) []string {
	list := []string{}
	for _, c := range sets.List(set) {
		list = append(list, c.String())
	}
	return list
}

// pluginSet returns the service capabilities in resp. Other kinds appear as UNKNOWN, and are left out.
func pluginSet(resp *csi.GetPluginCapabilitiesResponse) PluginSet {
	set := PluginSet{}
	for _, c := range resp.GetCapabilities() {
		set.Insert(c.GetService().GetType())
	}
	return set.Delete(csi.PluginCapability_Service_UNKNOWN)
}

func controllerSet(resp *csi.ControllerGetCapabilitiesResponse) ControllerSet {
	set := ControllerSet{}
	for _, c := range resp.GetCapabilities() {
		set.Insert(c.GetRpc().GetType())
	}
	return set.Delete(csi.ControllerServiceCapability_RPC_UNKNOWN)
}
