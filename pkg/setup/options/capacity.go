package options

import (
	"time"

	"github.com/spf13/pflag"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
)

// Capacity holds the flags for publishing CSIStorageCapacity objects. Unless Enabled is set, the
// other fields are neither used nor validated. app.CapacityOptions documents the fields.
type Capacity struct {
	Enabled                  bool
	OwnerLevel               int
	PollInterval             time.Duration
	Workers                  int
	ImmediateBinding         bool
	RespectAllowedTopologies bool
	Limits                   cluster.Limits
}

func (*Capacity) title() string { return "Storage capacity" }

func (c *Capacity) addFlags(fs *pflag.FlagSet) {
	limits := cluster.CentralLimits.Capacity
	fs.BoolVar(&c.Enabled, "enable-capacity", false,
		"Publish CSIStorageCapacity objects. Requires the environment variable NAMESPACE, and POD_NAME unless objects have no owner.")
	fs.IntVar(&c.OwnerLevel, "capacity-ownerref-level", 1,
		"Owner of the CSIStorageCapacity objects: 0 for the pod, 1 for its controller (ReplicaSet, StatefulSet, DaemonSet), "+
			"2 for that controller's owner (Deployment), and so on. A negative value means no owner.")
	fs.DurationVar(&c.PollInterval, "capacity-poll-interval", time.Minute,
		"Interval between GetCapacity calls for each topology segment and StorageClass.")
	countVar(fs, &c.Workers, "capacity-threads", 1, "Concurrent workers for CSIStorageCapacity objects. 0 disables them.")
	fs.BoolVar(&c.ImmediateBinding, "capacity-for-immediate-binding", false,
		"Publish capacity for StorageClasses with immediate binding, not only for those with WaitForFirstConsumer.")
	fs.BoolVar(&c.RespectAllowedTopologies, "capacity-respect-allowed-topologies", false,
		"Publish capacity only for topology segments that are in the allowedTopologies of the StorageClass.")
	fs.Float32Var(&c.Limits.QPS, "kube-api-capacity-qps", limits.QPS,
		"Maximum requests per second for CSIStorageCapacity objects. Defaults to 1 with --node-deployment, "+
			"or if only --kube-api-capacity-burst is set. 0 means 5, and a negative value means no limit.")
	fs.IntVar(&c.Limits.Burst, "kube-api-capacity-burst", limits.Burst,
		"Burst for --kube-api-capacity-qps; must be positive. Defaults to 5 with --node-deployment, or if only --kube-api-capacity-qps is set.")
}

func (c *Capacity) validate(env Environment, f *Findings) {
	if !c.Enabled {
		return
	}

	if env.Namespace == "" {
		f.Errorf("--enable-capacity needs the environment variable NAMESPACE: set it from the field metadata.namespace (valueFrom.fieldRef)")
	}
	if c.OwnerLevel >= 0 && env.PodName == "" {
		f.Errorf("--enable-capacity needs the environment variable POD_NAME: set it from the field metadata.name (valueFrom.fieldRef), " +
			"or disable owner references with --capacity-ownerref-level=-1")
	}
	f.Positive("capacity-poll-interval", c.PollInterval)
	f.warnIf(c.Workers == 0, "--capacity-threads=0: no storage capacity is published")
}
