package provisioning

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/protobuf/proto"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// topologyState says whether the preferred topology of an earlier CreateVolume call still applies.
type topologyState int

const (
	topologyUnknown topologyState = iota
	topologyCurrent
	topologyOutdated
)

// Replan plans the CreateVolume request again for a claim whose earlier calls may have created a
// volume. recorded is the plan of those calls. The claim must still need the volume, and its
// StorageClass must exist. The volume keeps the name in recorded. If that name is empty, the current
// flags determine a new one.
func Replan(recorded *Plan, facts PlanFacts, settings Settings) Observed {
	observed := Observed{
		SelectedNode: facts.SelectedNode,
		NodeGone:     errors.Is(facts.RequirementErr, topology.ErrNodeGone),
		Changed: classOrNodeChanged(recorded, newPlan(facts, settings)) ||
			facts.VAC != nil && !maps.Equal(recorded.Request.GetMutableParameters(), facts.VAC.Parameters),
	}

	switch {
	case facts.RequirementErr != nil, facts.TranslateErr != nil, facts.SourceErr != nil:
		// The current requirement is not known, so the topology stays topologyUnknown.
	case isOutdated(recorded, facts.Requirement):
		// The recorded request prefers a segment that a new request would not ask for.
		observed.topology = topologyOutdated
	default:
		// The recorded request has no topology, or one that still applies.
		observed.topology = topologyCurrent
	}

	plan, _, err := makeNamedPlan(facts, settings, recorded.VolumeName())
	switch {
	case err == nil:
		// Operation.NextRequest chooses between this plan and the recorded one.
		observed.Plan = plan
	case observed.NodeGone, apierrors.IsNotFound(facts.VACErr), isSourceGone(facts):
		// The node, the VolumeAttributesClass or the data source is gone, so there is no new plan.
		// This is not an error, because the recorded request can still be repeated. If the node is
		// gone, Operation.rescheduleIfNodeGone decides what happens.
	case observed.Changed:
		// The recorded request is no longer wanted, and no new one can be made, so nothing is sent.
		observed.Err = err
	}
	return observed
}

// WithoutClass explains why the request of a living claim isn't repeated while its class is missing.
func (p *Plan) WithoutClass() string {
	return fmt.Sprintf("StorageClass %q does not exist for this driver, so the request for volume %q is not repeated. "+
		"Restore the class, or delete the PVC. If the class named existing storage, first wait three minutes, or that may be erased", p.Class.Name, p.VolumeName())
}

// isSourceGone reports whether the claim has a data source that was not found.
func isSourceGone(f PlanFacts) bool {
	return f.Source.Kind != source.None && f.Snapshot == nil && f.SourceClaim == nil && f.ContentErr == nil
}

// isOutdated reports whether the most preferred topology segment of the recorded request no longer
// applies. If a node is selected, the segment must still be the first of the current requirement,
// which is the segment of that node. If no node is selected, it may be anywhere in the requirement.
func isOutdated(recorded *Plan, current *csi.TopologyRequirement) bool {
	recordedSegment := recorded.FirstTopology()
	if recordedSegment == nil {
		return false
	}

	terms := current.GetPreferred()
	if len(terms) == 0 {
		terms = current.GetRequisite()
	}
	if recorded.SelectedNode != "" {
		terms = terms[:min(1, len(terms))]
	}
	return !slices.ContainsFunc(terms, func(t *csi.Topology) bool {
		return maps.Equal(recordedSegment, t.GetSegments())
	})
}

// isLocal reports whether the request is for storage that is on the selected node itself.
func (p *Plan) isLocal() bool {
	return volume.IsSegmentOfNode(p.FirstTopology(), p.SelectedNode)
}

// ClassChanged reports whether the content of the class is known to have changed since the plan was
// made. A class that is gone (nil) doesn't count, because tools delete classes and claims together.
func (p *Plan) ClassChanged(class *storagev1.StorageClass) bool {
	return class != nil && p.ClassDigest != "" && p.ClassDigest != classDigest(class)
}

func classOrNodeChanged(recorded, current *Plan) bool {
	return recorded.SelectedNode != current.SelectedNode || classChanged(recorded, current)
}

func classChanged(recorded, current *Plan) bool {
	if recorded.ClassDigest == "" {
		// An earlier release recorded the plan without a digest. The parameters of a class are
		// immutable, so they can change only if it is recreated with a new UID.
		return recorded.Class.UID != current.Class.UID
	}
	return recorded.ClassDigest != current.ClassDigest
}

func attributesChanged(recorded, current *Plan) bool {
	return !maps.Equal(recorded.Request.GetMutableParameters(), current.Request.GetMutableParameters())
}

// classDigest returns a hash of the content of a class.
func classDigest(class *storagev1.StorageClass) string {
	content := storagev1.StorageClass{
		Provisioner:       class.Provisioner,
		Parameters:        class.Parameters,
		ReclaimPolicy:     class.ReclaimPolicy,
		MountOptions:      class.MountOptions,
		AllowedTopologies: class.AllowedTopologies,
	}
	encoded, _ := content.Marshal() // Marshal sorts the keys of maps, and cannot fail.
	sum := sha256.Sum256(encoded)
	return hex.EncodeToString(sum[:8])
}

// requestsDiffer reports whether the driver may treat the plans as requests for different volumes.
func requestsDiffer(recorded, current *Plan) bool {
	request := current.Request
	if recorded.TopologyReduced && maps.Equal(recorded.FirstTopology(), current.FirstTopology()) {
		// The Lease had room for only the first term of the topology requirement. That term is
		// unchanged and the other terms are unknown, so treat the requirements as equal.
		request = RequestWith(request, recorded.Request.GetAccessibilityRequirements(), nil)
	}
	return !proto.Equal(recorded.Request, request) ||
		!ptr.Equal(recorded.Secrets.Provisioner, current.Secrets.Provisioner)
}

// ChosenByClass reports whether the class's allowedTopologies, rather than a selected node, placed
// the volume in one of the accessible topologies. Such a volume may be unreachable at first,
// because a class can name a zone that gets its first node only when a pod needs one.
func (p *Plan) ChosenByClass(accessible []*csi.Topology) bool {
	first := p.FirstTopology()
	return p.SelectedNode == "" && len(p.Class.AllowedTopologies) > 0 &&
		slices.ContainsFunc(accessible, func(t *csi.Topology) bool { return maps.Equal(first, t.GetSegments()) })
}
