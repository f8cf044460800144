package preflight

import (
	"errors"
	"slices"
	"strings"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/secret"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// obstacle keeps all claims of a StorageClass from getting a volume. The zero value is none.
type obstacle struct {
	kind, text string
	// unproven means that it can be neither seen nor ruled out.
	unproven bool
}

const classKind, nodesKind = "StorageClasses", "CSINodes"

// classesOf returns the classes that the driver serves, with those of the in-tree plugin that it replaces.
func classesOf(driver string, all []storagev1.StorageClass) []storagev1.StorageClass {
	return slices.DeleteFunc(slices.Clone(all), func(c storagev1.StorageClass) bool { return locate.DriverOfProvisioner(c.Provisioner) != driver })
}

// checkClasses checks that claims of each class of the driver can get a volume.
func (r *Report) checkClasses(s Settings, f Facts) {
	if f.ClassesErr != nil {
		return // checkRights reports it
	}
	classes := classesOf(s.Driver, f.Classes)
	var obstacles []obstacle
	names := map[obstacle][]string{}
	blocked := 0
	for _, class := range classes {
		o := s.obstacle(&class, f)
		if o == (obstacle{}) {
			continue
		}
		if names[o] = append(names[o], class.Name); len(names[o]) == 1 {
			obstacles = append(obstacles, o)
		}
		if !o.unproven {
			blocked++
		}
	}
	for _, o := range obstacles {
		i, verb := partial, "cannot be provisioned"
		if o.unproven {
			i, verb = undecided, "might not be provisioned"
		} else if blocked == len(classes) {
			i = fatal
		}
		r.add(i, o.kind, "PVCs of StorageClass %s %s: %s", strings.Join(names[o], ", "), verb, o.text)
	}
	if len(classes) == 0 {
		r.add(undecided, classKind, "no StorageClass has the provisioner %s: nothing is provisioned until you create one", s.Driver)
	}
	if !slices.ContainsFunc(obstacles, func(o obstacle) bool { return o.kind == nodesKind }) {
		r.noteNodes(f)
	}
}

// noteNodes reports the registrations of a driver whose classes lack none.
func (r *Report) noteNodes(f Facts) {
	switch {
	case f.NodesErr != nil:
		r.Add(Unknown, nodesKind, "%v", f.NodesErr)
	case f.Nodes == 0:
		r.Add(OK, nodesKind, "the driver is not registered on any node; registration is needed to mount volumes, but not to provision them")
	default:
		r.Add(OK, nodesKind, "the driver is registered on %d of the nodes", f.Nodes)
	}
}

// obstacle returns the first obstacle of a class.
func (s Settings) obstacle(class *storagev1.StorageClass, f Facts) obstacle {
	late := provisioning.WaitsForConsumer(class)
	if err := rebind.CheckClass(class); err != nil {
		return obstacle{kind: classKind, text: err.Error()}
	}
	switch err := parameterError(class); {
	case err != nil && class.Provisioner == s.Driver: // parameters of an in-tree plugin are translated first
		return obstacle{kind: classKind, text: err.Error()}
	case f.secrets[class.Name] != obstacle{}:
		return f.secrets[class.Name]
	case late && s.lacksCapacity(f) && f.capacityErr != nil:
		return obstacle{kind: classKind, text: "they need storage capacity: " + f.capacityErr.Error(), unproven: true}
	case late && s.lacksCapacity(f) && !f.withCapacity.Has(class.Name):
		return obstacle{kind: classKind, text: "the CSIDriver sets storageCapacity but no capacity is published, " +
			"so their pods are not scheduled: add --enable-capacity"}
	case !late && s.Node && !s.NodeImmediate:
		return obstacle{kind: classKind, unproven: true,
			text: "with --node-deployment-immediate-binding=false, another controller must select their node"}
	case s.needsTopology(class):
		return s.topologyObstacle(class, f)
	}
	return obstacle{}
}

// parameterError returns the error that the parameters of a class cause for any claim.
func parameterError(class *storagev1.StorageClass) error {
	_, unknown := volume.Parameters(class.Parameters)
	_, fsType := volume.FSType(class.Parameters, "")
	_, secrets := volume.ResolveSecrets(forAnyClaim(class.Parameters), secret.Names{})
	if err := errors.Join(unknown, fsType, secrets); err != nil {
		return errors.New(strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	return nil
}

// lacksCapacity reports whether the scheduler waits for CSIStorageCapacity objects that this sidecar does not publish.
func (s Settings) lacksCapacity(f Facts) bool {
	return !s.Capacity && f.CSIDriver != nil && ptr.Deref(f.CSIDriver.Spec.StorageCapacity, false)
}

// needsTopology reports whether requests for the class are built from the topology of nodes. In node deployment, the
// driver tells it.
func (s Settings) needsTopology(class *storagev1.StorageClass) bool {
	return s.Topology && !s.Node &&
		(provisioning.WaitsForConsumer(class) || len(class.AllowedTopologies) == 0 && !s.noImmediateTopology)
}

// topologyObstacle returns the obstacle of a class that needs the topology of nodes.
func (s Settings) topologyObstacle(class *storagev1.StorageClass, f Facts) obstacle {
	fault, remedy := "is registered without topology keys", "add --topology-optional, for classes without allowedTopologies"
	switch {
	case f.NodesErr != nil:
		return obstacle{kind: nodesKind, text: "the topology of nodes is not known: " + f.NodesErr.Error(), unproven: true}
	case f.unlabeled != "": // keys show that the driver has topology
		return obstacle{kind: nodesKind, text: "no Node has the driver's topology keys as labels: " + f.unlabeled}
	case f.Nodes == 0:
		fault, remedy = "is not registered on any node", "start its node plugin"
	case !f.keyless || s.topologyOptional && len(class.AllowedTopologies) == 0:
		return obstacle{}
	}
	switch {
	case !s.CapabilitiesUnknown:
		return obstacle{kind: nodesKind, text: "the driver supports topology, but " + fault + ": " + remedy}
	case f.servedWithoutTopology:
		return obstacle{}
	}
	return obstacle{kind: nodesKind, unproven: true, text: "the driver " + fault + ", which is a problem if it has " +
		"VOLUME_ACCESSIBILITY_CONSTRAINTS. To be sure, run check in the container, or specify --driver and --capabilities"}
}
