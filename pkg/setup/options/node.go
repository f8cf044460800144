package options

import (
	"time"

	"github.com/spf13/pflag"
)

// Node holds the flags for node deployment, in which a sidecar runs on every node. The other fields
// are not used unless Enabled is set. app.NodeOptions documents the fields.
type Node struct {
	Enabled          bool
	ImmediateBinding bool
	BaseDelay        time.Duration
	MaxDelay         time.Duration
	Cleanup          bool
	PVLabelFilter    bool
}

func (*Node) title() string { return "Node deployment" }

func (n *Node) addFlags(fs *pflag.FlagSet) {
	fs.BoolVar(&n.Enabled, "node-deployment", false,
		"Handle only PVCs and PersistentVolumes of this node. Needs the environment variable NODE_NAME.")
	fs.BoolVar(&n.ImmediateBinding, "node-deployment-immediate-binding", true,
		"Contend with the other nodes for PVCs with immediate binding.")
	fs.DurationVar(&n.BaseDelay, "node-deployment-base-delay", 20*time.Second,
		"Maximum delay before the first attempt to take a PVC with immediate binding. It doubles with each conflict. If CSINodes can be read, "+
			"one node per PVC does not wait.")
	fs.DurationVar(&n.MaxDelay, "node-deployment-max-delay", 60*time.Second,
		"Upper limit to which --node-deployment-base-delay doubles.")
	fs.BoolVar(&n.Cleanup, "node-deployment-cleanup", false,
		"Elect one instance to clean up after lost nodes: PVCs whose selected node has no driver, and PersistentVolumes, "+
			"operation Leases and CSIStorageCapacity objects of deleted nodes.")
	fs.BoolVar(&n.PVLabelFilter, "node-deployment-pv-label-filter", false,
		"Label PersistentVolumes with their node, and don't watch those that belong to other nodes. Needs --node-deployment.")
}

func (n *Node) validate(env Environment, f *Findings) {
	f.warnIf(n.Cleanup && !n.Enabled, "--node-deployment-cleanup has no effect without --node-deployment")
	if !n.Enabled {
		if n.PVLabelFilter {
			f.Errorf("--node-deployment-pv-label-filter needs --node-deployment: add that flag, or remove this one")
		}
		return
	}
	if env.NodeName == "" {
		f.Errorf("--node-deployment needs the environment variable NODE_NAME: set it from the field spec.nodeName (valueFrom.fieldRef)")
	}
	f.notNegative("node-deployment-base-delay", n.BaseDelay)
	f.notNegative("node-deployment-max-delay", n.MaxDelay)
	f.warnIf(n.MaxDelay < n.BaseDelay,
		"--node-deployment-max-delay (%s) is below --node-deployment-base-delay (%s): most attempts to take a PVC do not wait",
		n.MaxDelay, n.BaseDelay)
}
