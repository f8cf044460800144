package provisioning

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// SourcePlace says where in the cluster the data source of a clone or a restore is. The zero value
// means that there is no data source, or that it is not tied to a node or a topology.
type SourcePlace struct {
	// Where is a phrase such as `on node "a"`.
	Where string
	// OutOfReach reports that the claim's selected node is known to have no access to the source.
	OutOfReach bool
}

// SourcePlace returns where the data source is. For a clone, that is the node affinity of the source
// PersistentVolume. For a restore, it is the node in a label of the VolumeSnapshotContent.
func (f PlanFacts) SourcePlace() SourcePlace {
	if f.SourcePV != nil {
		if where := topology.DescribeAffinity(f.SourcePV.Spec.NodeAffinity); where != "" {
			return SourcePlace{Where: "in " + where, OutOfReach: f.SourceOutOfReach}
		}
	}

	if f.Content != nil {
		if node := f.Content.Labels[wellknown.LabelSnapshotNode]; node != "" {
			return SourcePlace{
				Where:      fmt.Sprintf("on node %q", node),
				OutOfReach: f.SelectedNode != "" && f.SelectedNode != node,
			}
		}
	}
	return SourcePlace{}
}

// setSourcePlace notes in the plan where the data source is. A source that is out of reach is not
// an error, because some drivers can copy from one place to another.
func setSourcePlace(f PlanFacts, _ Settings, p *Plan) error {
	p.SourcePlace = f.SourcePlace()
	return nil
}

// SourceNote returns a message that says where the data source is, and what to do if the selected
// node cannot reach it. It returns "" if the source is not tied to a place.
func (p *Plan) SourceNote() string {
	if p.SourcePlace.Where == "" {
		return ""
	}

	note := fmt.Sprintf("the data source %s %s/%s is %s",
		p.Source.KindName, p.Source.Namespace, p.Source.Name, p.SourcePlace.Where)
	if !p.SourcePlace.OutOfReach {
		return note
	}
	return fmt.Sprintf(
		"%s, which the selected node %q cannot reach: if the driver cannot copy that far, run the pod there, and remove the annotation %s from the PVC",
		note, p.SelectedNode, wellknown.AnnSelectedNode)
}

// WithSourceNote adds advice to an error from the driver if the data source may be the cause:
// either the clone is smaller than its source, or the selected node cannot reach the source.
func (p *Plan) WithSourceNote(err error) error {
	if p.mayBeTooSmall(err) {
		err = fmt.Errorf("%w; if the driver cannot make a clone that is smaller than its source, %s",
			err, hint.RecreateWith(p.SourceBytes))
	}
	if !p.SourcePlace.OutOfReach {
		return err
	}
	return fmt.Errorf("%w; %s", err, p.SourceNote())
}

var wordsAboutSize = regexp.MustCompile(`(?i)\b(size|capacity|smaller)\b`)

// mayBeTooSmall reports whether the driver may have refused a clone for being smaller than its
// source. That can happen if the driver rounded up the size of the source when creating it.
func (p *Plan) mayBeTooSmall(err error) bool {
	if err == nil || p.Request.GetCapacityRange().GetRequiredBytes() >= p.SourceBytes {
		return false
	}

	// Drivers report this in different ways: with OutOfRange, with InvalidArgument and a word about
	// the size, or with any error that quotes the size of the source.
	code := outcome.Code(err)
	isInvalidSize := code == codes.InvalidArgument && wordsAboutSize.MatchString(err.Error())
	return code == codes.OutOfRange || isInvalidSize ||
		strings.Contains(err.Error(), strconv.FormatInt(p.SourceBytes, 10))
}

// EventWaitsForSourceNode returns the event for a claim that waits for the sidecar on the node of
// its data source, with --node-deployment. The sidecars on all nodes use the same message and the
// same source component, so that Kubernetes shows one event.
func EventWaitsForSourceNode(place SourcePlace, limit time.Duration) Event {
	return Event{
		Type:            corev1.EventTypeNormal,
		Reason:          wellknown.EventWaitForSourceNode,
		FromProvisioner: true,
		Message: fmt.Sprintf(
			"Waiting for the node of the data source, which is %s. Check that the driver runs there and has the capacity. Other nodes try after %s, "+
				"and give the PVC back if they fail",
			place.Where, limit),
	}
}
