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

// difference returns an error that describes what has changed, or nil if nothing has.
func difference(before, now Identity) error {
	var changes []string
	if before.Name != now.Name {
		changes = append(changes, fmt.Sprintf("its name was %q and is %q", before.Name, now.Name))
	}
	if !before.Plugin.Equal(now.Plugin) {
		changes = append(changes, fmt.Sprintf("its plugin capabilities were %v and are %v",
			names(before.Plugin), names(now.Plugin)))
	}
	if !before.Controller.Equal(now.Controller) {
		changes = append(changes, fmt.Sprintf("its controller capabilities were %v and are %v",
			names(before.Controller), names(now.Controller)))
	}
	// The node's ID isn't compared, because it isn't used and some drivers change it at each start.
	was := before.Node.GetAccessibleTopology()
	is := now.Node.GetAccessibleTopology()
	if !proto.Equal(was, is) {
		changes = append(changes, fmt.Sprintf("the topology of its node was %s and is %s", segmentsOf(was), segmentsOf(is)))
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

// names returns the names of the capabilities in the order of the CSI specification.
func names[C interface {
	~int32
	fmt.Stringer
}](set sets.Set[C]) []string {
	list := []string{}
	for _, c := range sets.List(set) {
		list = append(list, c.String())
	}
	return list
}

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
