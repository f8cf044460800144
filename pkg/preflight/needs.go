package preflight

import (
	"regexp"
	"slices"
	"strings"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/secret"
)

// need is a role in deploy/kubernetes that the sidecar needs.
type need struct {
	// file is the manifest, kind the kind of the role in it.
	file, kind string
	// namespace and object narrow the rights; empty means all.
	namespace, object string
	// without is the loss of a missing right, unless lesser has one for its "verb resource" or "resource".
	without loss
	lesser  map[string]loss
	// except are resources and verbs of the role that are not needed.
	except []string
	// onlyPatch means that the verb update is no substitute for patch.
	onlyPatch bool
}

const (
	clusterRole = "ClusterRole"
	role        = "Role"
)

// loss is what does not work without something.
type loss struct {
	impact
	text string
}

var (
	noVolumes = loss{fatal, "nothing is provisioned"}
	noRecords = loss{leaky, "a crash can leak a volume"}
	noCleanup = loss{partial, "nothing is cleaned up"}
	noClones  = loss{minor, "cloning fails, and PVCs are not rescheduled if their node is full"}
	noNodes   = loss{minor, "PVCs whose selected node is gone are not rescheduled"}
)

// needs returns the roles that these settings need.
func (s Settings) needs(f Facts) []need {
	classes := classesOf(s.Driver, f.Classes)
	return slices.Concat([]need{withRebinding(s.baseNeed(), classes)}, s.leaseNeeds(), s.driverNeeds(f), s.featureNeeds(),
		secretNeeds(s.Driver, f.Classes), rebindNeeds(classes))
}

func (s Settings) baseNeed() need {
	noUpdates := noClones
	if s.Node && s.NodeImmediate {
		noUpdates = loss{partial, "PVCs with immediate binding are not provisioned, and cloning fails"}
	}
	return need{file: "rbac-base.yaml", kind: clusterRole, without: noVolumes, lesser: map[string]loss{
		"get persistentvolumes":         {minor, "cloning fails"},
		"patch persistentvolumes":       {minor, "a PersistentVolume that is deleted before its PVC leaves its volume behind"},
		"delete persistentvolumes":      {partial, "PersistentVolumes remain after their volumes are deleted"},
		"get persistentvolumeclaims":    noUpdates,
		"update persistentvolumeclaims": noUpdates,
		"get storageclasses":            {minor, "a deletion can miss a delete delay that was just added to its class"},
		"list events":                   {minor, "explain does not show the last failure when it runs in the pod"},
		"events":                        {minor, "events are lost"},
	}}
}

func (s Settings) leaseNeeds() (all []need) {
	if s.OperationLeases {
		all = append(all, need{
			file: "rbac-base.yaml", kind: role, namespace: s.Namespace, without: noRecords, except: []string{"list", "delete"},
		})
	}
	if lease, without, elects := s.election(); elects {
		all = append(all, need{
			file: "rbac-leader-election.yaml", kind: role, namespace: s.Namespace, object: lease, without: without,
			lesser: map[string]loss{"watch leases": {minor, "a failover takes a few retry periods"}},
		})
	}
	return all
}

// driverNeeds returns the roles that depend on the capabilities of the driver.
func (s Settings) driverNeeds(f Facts) (all []need) {
	if (s.Topology || s.Capacity) && !s.Node {
		without := noVolumes
		if s.CapabilitiesUnknown && !s.Capacity {
			without = ifDriverHas("VOLUME_ACCESSIBILITY_CONSTRAINTS", f.keyless)
		}
		all = append(all, need{
			file: "rbac-topology.yaml", kind: clusterRole, without: without,
			lesser: map[string]loss{"get nodes": noNodes, "get csinodes": noNodes},
		})
	}
	if without, needed := s.withoutAttachments(f); needed {
		all = append(all, need{file: "rbac-attachments.yaml", kind: clusterRole, without: without})
	}
	if s.Snapshots {
		all = append(all, need{
			file: "rbac-snapshots.yaml", kind: clusterRole, without: loss{minor, "PVCs with a snapshot as their source fail"},
			lesser: map[string]loss{
				"update volumesnapshots": {minor, "a VolumeSnapshot gets no finalizer while it is restored"},
				"list volumesnapshots":   {minor, "orphaned finalizers stay on snapshots"},
			},
		})
	}
	if s.Modify {
		all = append(all, need{
			file: "rbac-volumeattributesclasses.yaml", kind: clusterRole,
			without: loss{minor, "PVCs with a VolumeAttributesClass fail"},
		})
	}
	return all
}

// withoutAttachments returns the loss of the rights on VolumeAttachments. Kubernetes also creates them for a driver
// without PUBLISH_UNPUBLISH_VOLUME unless its CSIDriver says otherwise, and a central sidecar then heeds them if it may.
func (s Settings) withoutAttachments(f Facts) (without loss, needed bool) {
	attaches := f.CSIDriver == nil || ptr.Deref(f.CSIDriver.Spec.AttachRequired, true)
	switch {
	case s.CapabilitiesUnknown:
		return ifDriverHas("PUBLISH_UNPUBLISH_VOLUME", !attaches), true
	case s.Attachments:
		return noVolumes, true
	}
	return loss{minor, "a volume can be deleted while it is still attached"}, attaches && !s.Node
}

// ifDriverHas is the loss of a role that only drivers with a capability need. unlikely means that the CSIDriver or
// CSINode objects speak against it.
func ifDriverHas(capability string, unlikely bool) loss {
	text := noVolumes.text + " if the driver has " + capability
	if unlikely {
		return loss{minor, text + ", which its registration does not suggest"}
	}
	return loss{undecided, text + ": to be sure, specify --driver and --capabilities"}
}

// featureNeeds returns the roles that arguments ask for.
func (s Settings) featureNeeds() (all []need) {
	if s.Capacity {
		all = append(all, need{
			file: "rbac-capacity.yaml", kind: role, namespace: s.CapacityNamespace, except: s.noOwners(),
			without: loss{fatal, "the process exits, because it cannot find the owner of CSIStorageCapacity objects"},
			lesser:  map[string]loss{"csistoragecapacities": {partial, "the published storage capacity is missing or outdated"}},
		})
	}
	if s.CrossNamespace {
		all = append(all, need{
			file: "rbac-cross-namespace.yaml", kind: clusterRole,
			without: loss{partial, "PVCs with a source in another namespace fail"},
		})
	}
	if s.Node && s.NodeImmediate {
		all = append(all, need{
			file: "rbac-node-immediate.yaml", kind: clusterRole,
			without: loss{minor, "the nodes collide when they take PVCs with immediate binding"},
		})
	}
	if s.Node && s.NodeCleanup {
		const file = "rbac-node-cleanup.yaml"
		all = append(all,
			need{file: file, kind: clusterRole, without: noCleanup},
			need{file: file, kind: role, namespace: s.Namespace, without: loss{minor, "the Leases of lost nodes are not removed"}})
	}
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

// perClaim stands in for the tokens in the template of a Secret's name or namespace.
const perClaim = "depends-on-claim"

var token = regexp.MustCompile(`\$\{[^}]*\}`)

// forAnyClaim returns the parameters of a class with perClaim in place of each token.
func forAnyClaim(templates map[string]string) map[string]string {
	parameters := map[string]string{}
	for key, value := range templates {
		parameters[key] = token.ReplaceAllString(value, perClaim)
	}
	return parameters
}

// secretNeeds returns a need for each provisioner Secret that classes of the driver name, as narrow as they allow.
func secretNeeds(driver string, classes []storagev1.StorageClass) (all []need) {
	for _, class := range classesOf(driver, classes) {
		n, named := secretNeed(&class)
		if named && !slices.ContainsFunc(all, func(other need) bool { return other.namespace == n.namespace && other.object == n.object }) {
			all = append(all, n)
		}
	}
	return all
}

func secretNeed(class *storagev1.StorageClass) (need, bool) {
	ref, err := secret.Resolve(secret.Provisioner, forAnyClaim(class.Parameters), secret.Names{})
	if err != nil || ref == nil {
		return need{}, false // no right helps a class that is wrong
	}
	n := need{
		file: "rbac-secrets.yaml", kind: clusterRole, namespace: ref.Namespace, object: ref.Name,
		without: loss{partial, "PVCs of StorageClass " + class.Name + " fail"},
	}
	if strings.Contains(ref.Name, perClaim) {
		n.object = ""
	}
	if strings.Contains(ref.Namespace, perClaim) {
		n.namespace = ""
		n.without = loss{undecided, n.without.text + ", unless a RoleBinding grants it in the namespace of their Secret"}
	}
	return n, true
}
