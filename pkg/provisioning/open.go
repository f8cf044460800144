package provisioning

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/secret"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

const (
	// maxIdle is how long an operation may be orphaned, or wait for a node.
	maxIdle = 24 * time.Hour
	// maxRequestAge is how long a request is repeated although a new one would differ by drift.
	maxRequestAge = time.Hour
	// maxTakeoverDelay bounds the wait before the operation of another pod is repeated. A driver that looks a name up and
	// then creates it needs the time to see the volume of that pod's last call.
	maxTakeoverDelay = 15 * time.Second
)

// Progress is what a later process must know about the course of an operation. It changes a few times, and not with
// each call. Its JSON is stored in Leases.
type Progress struct {
	// RequestedAt is when the current request was first sent.
	RequestedAt time.Time `json:"requestedAt,omitzero"`
	// Open reports that a call has ended without a final answer, CutOff that one was cut off.
	Open   bool `json:"open,omitempty"`
	CutOff bool `json:"cutOff,omitempty"`
	// Replaced reports that an earlier request was a different one.
	Replaced bool `json:"replaced,omitempty"`
	// WaitingSince and OrphanedSince are when the claim got that Standing; zero if it has another one.
	WaitingSince  time.Time `json:"waitingSince,omitzero"`
	OrphanedSince time.Time `json:"orphanedSince,omitzero"`
	// Unattended reports that another provisioner may have served the claim, so that the volume may hold data that its
	// user has retained. Such an operation never deletes a volume.
	Unattended bool `json:"unattended,omitempty"`
	// EndsAt is set once the operation has finished and its record only delays the deletion of the volume: until then.
	EndsAt time.Time `json:"endsAt,omitzero"`
}

// Takeover describes how an operation came to this process.
type Takeover struct {
	At time.Time
	// OtherPod reports that the last process ran beside another instance of the driver.
	OtherPod bool
	// CutOffAt is when a call of that process is taken to have been cut off; zero if none was.
	CutOffAt time.Time
}

// Standing is what a claim wants of its open operation.
type Standing int

const (
	// Living: the claim needs the volume.
	Living Standing = iota
	// WaitingForNode: the claim has no selected node or, in node deployment, another one.
	WaitingForNode
	// Orphaned: the claim is gone, is being deleted, or is bound.
	Orphaned
)

// IsOrphaned reports whether an operation without a PersistentVolume is of no use for its claim, which is nil if it is
// gone.
func IsOrphaned(claim *corev1.PersistentVolumeClaim) bool {
	return claim == nil || claim.DeletionTimestamp != nil || claim.Spec.VolumeName != ""
}

// StandingOf returns the standing of the claim of an open operation. claim and class are nil if they are gone. node is
// that of this process in node deployment.
func StandingOf(
	recorded *Plan, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, node string,
) Standing {
	if IsOrphaned(claim) {
		return Orphaned
	}
	needsNode := recorded.SelectedNode != ""
	if class != nil {
		needsNode = WaitsForConsumer(class)
	}
	if selected := volume.SelectedNode(claim); needsNode && selected == "" || node != "" && selected != node {
		return WaitingForNode
	}
	return Living
}

// Replan returns the input for an open operation whose claim lives and has a class. The volume keeps its recorded name.
func Replan(recorded *Plan, f Facts, s Settings) Observed {
	in := Observed{SelectedNode: f.SelectedNode, NodeGone: errors.Is(f.RequirementErr, topology.ErrNodeGone)}
	plan, _, err := makePlan(f, s, recorded.VolumeName())
	switch {
	case err == nil:
		in.Plan = plan
	case in.NodeGone, apierrors.IsNotFound(f.VACErr), isSourceGone(f):
	case classOrNodeChanged(recorded, newPlan(f, s)):
		in.Err = err
	}
	return in
}

func isSourceGone(f Facts) bool {
	return f.Source.Kind != source.None && f.Snapshot == nil && f.SourceClaim == nil && f.ContentErr == nil
}

// observed decides the next attempt of an open operation.
func (m Machine) observed(s Uncertain, in Observed, now time.Time) (State, []Action) {
	s.Progress.OrphanedSince = since(s.Progress.OrphanedSince, in.Standing == Orphaned, now)
	s.Progress.WaitingSince = since(s.Progress.WaitingSince, in.Standing == WaitingForNode, now)
	s.nodeGoneSince = since(s.nodeGoneSince, in.NodeGone, now)
	switch {
	case hasLasted(s.Progress.OrphanedSince, maxIdle, now), hasLasted(s.Progress.WaitingSince, maxIdle, now):
		return m.abandon(s.Operation, ReportExpired, "the claim has not needed it here for 24 hours")
	case in.Standing == WaitingForNode:
		s.BusySince = time.Time{}
		return s, []Action{Requeue{Delay: DelayExactly, After: m.RetryMax}}
	case hasLasted(s.nodeGoneSince, m.Spacing(s.Plan), now):
		gone := fmt.Errorf("the selected node %q does not exist any more", in.SelectedNode)
		return s, []Action{RecordEvent{EventFailed(gone)}, UnsetNode{in.SelectedNode}}
	case now.Before(s.notBefore):
		return s, []Action{Requeue{Delay: DelayExactly, After: s.notBefore.Sub(now)}}
	case in.Err != nil:
		return s, []Action{RecordEvent{EventFailed(in.Err)}, Requeue{}}
	}
	return s, []Action{s.NextRequest(in.Plan, now)}
}

// NextRequest chooses between the recorded request and that of the current plan, which is nil if none can be made.
func (op Operation) NextRequest(current *Plan, now time.Time) PrepareCall {
	recorded := op.Plan
	if current == nil {
		return PrepareCall{Plan: recorded}
	}
	intentChanged := classOrNodeChanged(recorded, current) ||
		!maps.Equal(recorded.Request.GetMutableParameters(), current.Request.GetMutableParameters())
	if intentChanged || op.Calls.LastFinal || hasLasted(op.Progress.RequestedAt, maxRequestAge, now) {
		return PrepareCall{Plan: current, Replaces: requestsDiffer(recorded, current)}
	}
	kept := *recorded
	// A Lease has only some fields of these, and only the class may choose Secrets.
	kept.Claim, kept.Class, kept.VAC = current.Claim, current.Class, current.VAC
	kept.Secrets = current.Secrets
	return PrepareCall{Plan: &kept}
}

func classOrNodeChanged(recorded, current *Plan) bool {
	switch {
	case recorded.SelectedNode != current.SelectedNode:
		return true
	case recorded.ClassDigest == "": // of an earlier release; parameters cannot change without the UID
		return recorded.Class.UID != current.Class.UID
	}
	return recorded.ClassDigest != current.ClassDigest
}

// classDigest returns a hash of the content of a class.
func classDigest(class *storagev1.StorageClass) string {
	content := storagev1.StorageClass{
		Provisioner: class.Provisioner, Parameters: class.Parameters, ReclaimPolicy: class.ReclaimPolicy,
		MountOptions: class.MountOptions, AllowedTopologies: class.AllowedTopologies,
	}
	encoded, _ := content.Marshal() // sorts maps, and cannot fail
	sum := sha256.Sum256(encoded)
	return hex.EncodeToString(sum[:8])
}

// requestsDiffer reports whether the driver may take two plans for different volumes.
func requestsDiffer(recorded, current *Plan) bool {
	request := current.Request
	if recorded.TopologyReduced && maps.Equal(recorded.FirstTopology(), current.FirstTopology()) {
		request = RequestWith(request, recorded.Request.GetAccessibilityRequirements(), nil)
	}
	return !proto.Equal(recorded.Request, request) || !ptr.Equal(recorded.Secrets.Provisioner, current.Secrets.Provisioner)
}

// CheckReachable returns an error if the topology of the volume excludes the selected node. After a replaced request,
// the driver may return the volume that it has made for another node.
func CheckReachable(plan *Plan, vol *csi.Volume) error {
	node := plan.FirstTopology()
	includesNode := func(accessible *csi.Topology) bool {
		for key, value := range accessible.GetSegments() {
			if ofNode, known := node[key]; known && ofNode != value {
				return false
			}
		}
		return true
	}
	accessible := vol.GetAccessibleTopology()
	if plan.SelectedNode == "" || len(accessible) == 0 || slices.ContainsFunc(accessible, includesNode) {
		return nil
	}
	return failed("volume %q of an earlier request is not accessible from the selected node %q", vol.GetVolumeId(),
		plan.SelectedNode)
}

// since returns from when on a condition has held, zero if it does not hold now.
func since(start time.Time, holds bool, now time.Time) time.Time {
	switch {
	case !holds:
		return time.Time{}
	case start.IsZero():
		return now
	}
	return start
}

func hasLasted(start time.Time, d time.Duration, now time.Time) bool {
	return !start.IsZero() && now.Sub(start) >= d
}

// SecretsChanged returns why the provisioner secret of a recovered plan must not be used, empty if it may. The
// StorageClass of that name must still name it. Otherwise a user with permission to write Leases could select the
// secret that the driver gets. class and claim are the current versions of the objects in the plan; nil if they do not
// exist.
func (s Settings) SecretsChanged(
	plan *Plan, class *storagev1.StorageClass, claim *corev1.PersistentVolumeClaim, translator Translator,
) string {
	switch {
	case plan.Secrets.Provisioner == nil:
		return ""
	case class == nil:
		return fmt.Sprintf("StorageClass %q, which names its secrets, does not exist", plan.Class.Name)
	}
	translated, err := s.TranslateClass(class, translator)
	if err != nil {
		return fmt.Sprintf("StorageClass %q cannot be translated: %v", plan.Class.Name, err)
	}
	names := secret.Names{PVName: plan.VolumeName(), ClaimName: plan.Claim.Name, ClaimNamespace: plan.Claim.Namespace}
	if claim != nil {
		names.ClaimAnnotations = claim.Annotations
	}
	ref, err := secret.Resolve(secret.Provisioner, translated.Parameters, names)
	switch {
	case err != nil:
		return fmt.Sprintf("the secrets of StorageClass %q cannot be resolved: %v", plan.Class.Name, err)
	case ref == nil || *ref != *plan.Secrets.Provisioner:
		return fmt.Sprintf("StorageClass %q names other secrets than those that the operation was begun with",
			plan.Class.Name)
	}
	return ""
}
