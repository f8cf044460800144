package preflight

import "time"

// Settings are the properties of the sidecar that determine what it needs.
type Settings struct {
	// Driver is the driver's name.
	Driver string
	// Capabilities of the driver that the sidecar uses.
	Topology, Snapshots, Attachments, Modify bool
	// Features that are enabled by arguments. Node is --node-deployment.
	LeaderElection, OperationLeases, Capacity, CrossNamespace, Node, NodeImmediate, NodeCleanup bool
	// Namespace has the leases, CapacityNamespace the CSIStorageCapacity objects.
	Namespace, CapacityNamespace string
	// OwnerLevel is --capacity-ownerref-level.
	OwnerLevel int
	// Lease is the name of the leader lease.
	Lease string
	// Pod is the sidecar's pod, in PodNamespace; "" when that is unknown.
	Pod, PodNamespace string
	// Port is that of --http-endpoint; "" means no server.
	Port string
	// DrainTimeout is --shutdown-drain-timeout.
	DrainTimeout time.Duration
}

// need is a role in deploy/kubernetes that the sidecar needs.
type need struct {
	// file is the manifest, kind the kind of the role in it.
	file, kind string
	// namespace is that of a Role, empty for a ClusterRole.
	namespace string
	// without describes what does not work without the role.
	without string
	// optional means that other features work without the role.
	optional bool
	// except are resources and verbs of the role that are not needed.
	except []string
}

const (
	clusterRole = "ClusterRole"
	role        = "Role"
)

// needs returns the roles that these settings need. secrets reports whether StorageClasses of the driver name secrets.
func (s Settings) needs(secrets bool) []need {
	all := []need{{file: "rbac-base.yaml", kind: clusterRole, without: "volumes are not provisioned or not deleted"}}
	add := func(when bool, n need) {
		if when {
			all = append(all, n)
		}
	}
	add(s.OperationLeases, need{"rbac-base.yaml", role, s.Namespace, "a process that dies may leave a volume behind", true, []string{"list", "delete"}})
	add(s.LeaderElection || s.Node && s.NodeCleanup, need{"rbac-leader-election.yaml", role, s.Namespace, "no replica leads", false, nil})
	add((s.Topology || s.Capacity) && !s.Node, need{"rbac-topology.yaml", clusterRole, "", "nothing is provisioned", false, nil})
	add(s.Attachments, need{"rbac-attachments.yaml", clusterRole, "", "nothing is provisioned", false, nil})
	add(s.Snapshots, need{"rbac-snapshots.yaml", clusterRole, "", "claims with a snapshot as their source fail", true, nil})
	add(secrets, need{"rbac-secrets.yaml", clusterRole, "", "claims of StorageClasses that name secrets fail", false, nil})
	add(s.Modify, need{"rbac-volumeattributesclasses.yaml", clusterRole, "", "claims with a VolumeAttributesClass fail", true, nil})
	add(s.Capacity, need{"rbac-capacity.yaml", role, s.CapacityNamespace, "no storage capacity is published", false, s.noOwners()})
	add(s.CrossNamespace, need{"rbac-cross-namespace.yaml", clusterRole, "", "claims with a source in another namespace fail", false, nil})
	add(s.Node && s.NodeImmediate, need{"rbac-node-immediate.yaml", clusterRole, "", "the nodes collide when they take claims with immediate binding", true, nil})
	add(s.Node && s.NodeCleanup, need{"rbac-node-cleanup.yaml", clusterRole, "", "nothing is cleaned up", false, nil})
	add(s.Node && s.NodeCleanup, need{"rbac-node-cleanup.yaml", role, s.Namespace, "the Leases of lost nodes stay", true, nil})
	return all
}

// noOwners returns the resources that are not read to find the owner of CSIStorageCapacity objects.
func (s Settings) noOwners() []string {
	switch {
	case s.OwnerLevel < 0:
		return []string{"pods", "replicasets"}
	case s.OwnerLevel < 2: // the ownerReferences of the pod have its controller
		return []string{"replicasets"}
	}
	return nil
}
