package provisioning

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// SourcePlace says where a data source is. The zero value means that it is not bound to a place, or that there is none.
type SourcePlace struct {
	// Where is a phrase such as `on node "a"`.
	Where string
	// OutOfReach reports that the selected node is known not to reach the source.
	OutOfReach bool
}

// SourcePlace returns where the data source is: within the node affinity of the PersistentVolume to clone, or on the node
// that the content of the snapshot names.
func (f Facts) SourcePlace() SourcePlace {
	if f.SourcePV != nil {
		if where := topology.DescribeAffinity(f.SourcePV.Spec.NodeAffinity); where != "" {
			return SourcePlace{Where: "in " + where, OutOfReach: f.SourceOutOfReach}
		}
	}
	if f.Content != nil {
		if node := f.Content.Labels[wellknown.LabelSnapshotNode]; node != "" {
			return SourcePlace{Where: fmt.Sprintf("on node %q", node), OutOfReach: f.SelectedNode != "" && f.SelectedNode != node}
		}
	}
	return SourcePlace{}
}

// setSourcePlace never fails: some drivers can copy from one place to another.
func setSourcePlace(f Facts, _ Settings, p *Plan) error {
	p.SourcePlace = f.SourcePlace()
	return nil
}

// SourceNote says where the data source is, and what to do if the selected node cannot reach it; empty if it is not
// bound to a place.
func (p *Plan) SourceNote() string {
	if p.SourcePlace.Where == "" {
		return ""
	}
	note := fmt.Sprintf("the data source %s %s/%s is %s", p.Source.KindName, p.Source.Namespace, p.Source.Name, p.SourcePlace.Where)
	if !p.SourcePlace.OutOfReach {
		return note
	}
	return fmt.Sprintf("%s, which the selected node %q cannot reach: if the driver cannot copy that far, run the pod there, and remove the annotation %s from the PVC",
		note, p.SelectedNode, wellknown.AnnSelectedNode)
}

// WithSourceNote returns the error of the driver, with SourceNote if the selected node cannot reach the data source.
// It also says if the error may be due to a clone that is smaller than its source.
func (p *Plan) WithSourceNote(err error) error {
	if p.mayBeTooSmall(err) {
		err = fmt.Errorf("%w; if the driver cannot make a clone that is smaller than its source, %s", err, hint.RecreateWith(p.SourceBytes))
	}
	if !p.SourcePlace.OutOfReach {
		return err
	}
	return fmt.Errorf("%w; %s", err, p.SourceNote())
}

var aboutSize = regexp.MustCompile(`(?i)\b(size|capacity|smaller)\b`)

// mayBeTooSmall reports whether the driver may have refused a clone because it had rounded up its source.
func (p *Plan) mayBeTooSmall(err error) bool {
	if err == nil || p.Request.GetCapacityRange().GetRequiredBytes() >= p.SourceBytes {
		return false
	}
	code := outcome.Code(err)
	isInvalidSize := code == codes.InvalidArgument && aboutSize.MatchString(err.Error())
	return code == codes.OutOfRange || isInvalidSize || strings.Contains(err.Error(), strconv.FormatInt(p.SourceBytes, 10))
}

// EventWaitsForSourceNode is for a claim that the node of its data source has not taken, in node deployment. Its
// source component and its message are the same on all nodes, so that they share one event.
func EventWaitsForSourceNode(place SourcePlace, limit time.Duration) Event {
	return Event{Type: corev1.EventTypeNormal, Reason: "WaitForSourceNode", FromProvisioner: true, Message: fmt.Sprintf(
		"Waiting for the node of the data source, which is %s. Check that the driver runs there and has the capacity. Other nodes try after %s, "+
			"and give the PVC back if they fail",
		place.Where, limit)}
}
