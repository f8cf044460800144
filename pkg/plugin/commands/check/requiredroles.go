package check

// This file lists the RBAC roles that a sidecar needs for its settings, and what goes wrong without
// each. The rules themselves are in the manifests in deploy/kubernetes.

import (
	"slices"

	"k8s.io/utils/ptr"
)

const (
	kindClusterRole = "ClusterRole"
	kindRole        = "Role"
)

// requiredRole is a role from deploy/kubernetes whose permissions the sidecar needs.
type requiredRole struct {
	// file is the name of the manifest that contains the role.
	file string
	// kind selects the Role or the ClusterRole in that manifest.
	kind string

	// namespace is where the permissions are needed. Empty means in all namespaces.
	namespace string
	// objectName is the only object for which they are needed. Empty means for all objects.
	objectName string
	// unneeded are the resources and verbs of the role that this sidecar doesn't need.
	unneeded []string
	// requiresPatch means that update is no substitute for patch on PersistentVolumes.
	requiresPatch bool

	// ifDenied is what goes wrong if a permission of the role is denied.
	ifDenied consequence
	// ifDeniedByPermission overrides ifDenied for some permissions. Its keys have the form
	// "verb resource", or "resource" for all verbs.
	ifDeniedByPermission map[string]consequence
}

// requiredRoles returns all roles that the sidecar needs.
func (s Settings) requiredRoles(facts ClusterFacts) []requiredRole {
	classes := classesOf(s.Driver, facts.Classes)
	base := adjustForRebinding(s.baseRole(), classes)
	return slices.Concat(
		[]requiredRole{base},
		s.leaseRoles(),
		s.capabilityRoles(facts),
		s.featureRoles(),
		secretRoles(s.Driver, facts.Classes),
		rebindRoles(classes),
	)
}

// baseRole returns the role that every sidecar needs.
func (s Settings) baseRole() requiredRole {
	ifClaimsDenied := noClaimUpdates
	if s.Node && s.NodeImmediate {
		// The instance on a node takes a PVC with immediate binding by updating the PVC.
		ifClaimsDenied = consequence{impactPartial, "PVCs with immediate binding are not provisioned, and cloning fails"}
	}

	return requiredRole{
		file:     "rbac-base.yaml",
		kind:     kindClusterRole,
		ifDenied: nothingProvisioned,
		ifDeniedByPermission: map[string]consequence{
			"get persistentvolumes": {impactWarning, "cloning fails"},
			"patch persistentvolumes": {
				impact: impactWarning,
				text:   "a PersistentVolume that is deleted before its PVC leaves its volume behind",
			},
			"delete persistentvolumes": {impactPartial, "PersistentVolumes remain after their volumes are deleted"},

			"get persistentvolumeclaims":    ifClaimsDenied,
			"update persistentvolumeclaims": ifClaimsDenied,

			"get storageclasses": {impactWarning, "a deletion can miss a delete delay that was just added to its class"},

			"list events": {impactWarning, "explain does not show the last failure when it runs in the pod"},
			"events":      {impactWarning, "events are lost"},
		},
	}
}

// leaseRoles returns the roles for the Leases that record operations, and for leader election.
func (s Settings) leaseRoles() []requiredRole {
	var roles []requiredRole
	if s.OperationLeases {
		roles = append(roles, requiredRole{
			file:      "rbac-base.yaml",
			kind:      kindRole,
			namespace: s.Namespace,
			unneeded:  []string{"list", "delete"},
			ifDenied:  crashLeaksVolume,
		})
	}

	if election := s.election(); election.enabled {
		roles = append(roles, requiredRole{
			file:       "rbac-leader-election.yaml",
			kind:       kindRole,
			namespace:  s.Namespace,
			objectName: election.leaseName,
			ifDenied:   election.ifUnavailable,
			ifDeniedByPermission: map[string]consequence{
				"watch leases": {impactWarning, "a failover takes a few retry periods"},
			},
		})
	}
	return roles
}

// capabilityRoles returns the roles that depend on the capabilities of the driver.
func (s Settings) capabilityRoles(facts ClusterFacts) []requiredRole {
	var roles []requiredRole
	if role, needed := s.topologyRole(facts); needed {
		roles = append(roles, role)
	}
	if role, needed := s.attachmentsRole(facts); needed {
		roles = append(roles, role)
	}

	if s.Snapshots {
		roles = append(roles, requiredRole{
			file:     "rbac-snapshots.yaml",
			kind:     kindClusterRole,
			ifDenied: consequence{impactWarning, "PVCs with a snapshot as their source fail"},
			ifDeniedByPermission: map[string]consequence{
				"update volumesnapshots": {impactWarning, "a VolumeSnapshot gets no finalizer while it is restored"},
				"list volumesnapshots":   {impactWarning, "orphaned finalizers stay on snapshots"},
			},
		})
	}

	if s.Modify {
		roles = append(roles, requiredRole{
			file:     "rbac-volumeattributesclasses.yaml",
			kind:     kindClusterRole,
			ifDenied: consequence{impactWarning, "PVCs with a VolumeAttributesClass fail"},
		})
	}
	return roles
}

// topologyRole returns the role for reading Nodes and CSINodes, and whether the sidecar needs it.
func (s Settings) topologyRole(facts ClusterFacts) (role requiredRole, needed bool) {
	role = requiredRole{
		file:     "rbac-topology.yaml",
		kind:     kindClusterRole,
		ifDenied: nothingProvisioned,
		ifDeniedByPermission: map[string]consequence{
			"get nodes":    noNodeLookups,
			"get csinodes": noNodeLookups,
		},
	}
	if s.CapabilitiesUnknown && !s.Capacity {
		role.ifDenied = fatalIfDriverHas("VOLUME_ACCESSIBILITY_CONSTRAINTS", facts.noTopologyKeys)
	}

	usesTopology := s.Topology || s.Capacity
	return role, usesTopology && !s.Node
}

// attachmentsRole returns the role for reading VolumeAttachments, and whether the sidecar needs it.
func (s Settings) attachmentsRole(facts ClusterFacts) (role requiredRole, needed bool) {
	role = requiredRole{file: "rbac-attachments.yaml", kind: kindClusterRole}
	attachRequired := facts.CSIDriver == nil || ptr.Deref(facts.CSIDriver.Spec.AttachRequired, true)

	switch {
	case s.CapabilitiesUnknown:
		role.ifDenied = fatalIfDriverHas("PUBLISH_UNPUBLISH_VOLUME", !attachRequired)
		return role, true
	case s.Attachments:
		role.ifDenied = nothingProvisioned
		return role, true
	default:
		// Kubernetes creates VolumeAttachments even for a driver without PUBLISH_UNPUBLISH_VOLUME,
		// unless its CSIDriver says otherwise. A central sidecar respects them if it may read them.
		role.ifDenied = consequence{impactWarning, "a volume can be deleted while it is still attached"}
		return role, attachRequired && !s.Node
	}
}

// fatalIfDriverHas returns the consequence of lacking a role that only drivers with a capability
// need, when the driver's capabilities are unknown. unlikely means that the CSIDriver or CSINode
// objects suggest that the driver lacks the capability.
func fatalIfDriverHas(capability string, unlikely bool) consequence {
	text := nothingProvisioned.text + " if the driver has " + capability
	if unlikely {
		return consequence{impactWarning, text + ", which its registration does not suggest"}
	}
	return consequence{impactUndecided, text + ": to be sure, specify --driver and --capabilities"}
}

// featureRoles returns the roles for the features that the sidecar's arguments enable.
func (s Settings) featureRoles() []requiredRole {
	var roles []requiredRole
	if s.Capacity {
		roles = append(roles, s.capacityRole())
	}

	if s.CrossNamespace {
		roles = append(roles, requiredRole{
			file:     "rbac-cross-namespace.yaml",
			kind:     kindClusterRole,
			ifDenied: consequence{impactPartial, "PVCs with a source in another namespace fail"},
		})
	}

	if s.Node && s.NodeImmediate {
		roles = append(roles, requiredRole{
			file:     "rbac-node-immediate.yaml",
			kind:     kindClusterRole,
			ifDenied: consequence{impactWarning, "the nodes collide when they take PVCs with immediate binding"},
		})
	}

	if s.Node && s.NodeCleanup {
		const file = "rbac-node-cleanup.yaml"
		roles = append(roles,
			requiredRole{
				file:     file,
				kind:     kindClusterRole,
				ifDenied: noNodeCleanup,
			},
			requiredRole{
				file:      file,
				kind:      kindRole,
				namespace: s.Namespace,
				ifDenied:  consequence{impactWarning, "the Leases of lost nodes are not removed"},
			},
		)
	}
	return roles
}

// capacityRole returns the role for publishing CSIStorageCapacity objects and finding their owner.
func (s Settings) capacityRole() requiredRole {
	role := requiredRole{
		file:      "rbac-capacity.yaml",
		kind:      kindRole,
		namespace: s.CapacityNamespace,
		ifDenied: consequence{
			impact: impactFatal,
			text:   "the process exits, because it cannot find the owner of CSIStorageCapacity objects",
		},
		ifDeniedByPermission: map[string]consequence{
			"csistoragecapacities": {impactPartial, "the published storage capacity is missing or outdated"},
		},
	}

	switch {
	case s.OwnerLevel < 0:
		// The objects get no owner.
		role.unneeded = []string{"pods", "replicasets"}
	case s.OwnerLevel < 2:
		// The owner is the pod, or the controller that the pod's ownerReferences name.
		role.unneeded = []string{"replicasets"}
	}
	return role
}
