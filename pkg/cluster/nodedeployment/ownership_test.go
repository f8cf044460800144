package nodedeployment

import (
	"context"
	"errors"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// requireError is the error of each requirement.
type requireError struct {
	lookup.Topologies
	err error
}

func (e requireError) Require(context.Context, topology.Request) (*csi.TopologyRequirement, error) {
	return nil, e.err
}

func TestDecide(t *testing.T) {
	t.Parallel()
	excluded := errors.New("excluded by allowedTopologies")
	class := func(mode storagev1.VolumeBindingMode, allowed ...corev1.TopologySelectorTerm) *storagev1.StorageClass {
		return &storagev1.StorageClass{VolumeBindingMode: &mode, AllowedTopologies: allowed}
	}
	immediate, late := storagev1.VolumeBindingImmediate, storagev1.VolumeBindingWaitForFirstConsumer
	term := corev1.TopologySelectorTerm{}
	for name, tc := range map[string]struct {
		selected   string
		class      *storagev1.StorageClass
		off        bool // immediate binding is off
		topologies lookup.Topologies
		want       Decision
		wantErr    error
	}{
		"this node is selected":                 {selected: "n1", class: class(late), want: Owned},
		"this node is selected, class unknown":  {selected: "n1", want: Owned},
		"this node is selected, immediate off":  {selected: "n1", class: class(immediate), off: true, want: Owned},
		"this node is selected but excluded":    {selected: "n1", class: class(immediate, term), topologies: requireError{err: excluded}, want: Owned},
		"another node is selected":              {selected: "n2", class: class(immediate), want: Ignored},
		"late binding":                          {class: class(late), want: Ignored},
		"late binding and excluded":             {class: class(late, term), topologies: requireError{err: excluded}, want: Ignored},
		"no binding mode":                       {class: &storagev1.StorageClass{}, want: Ignored},
		"no class":                              {want: Ignored},
		"immediate, but switched off":           {class: class(immediate), off: true, want: Ignored},
		"immediate":                             {class: class(immediate), want: Contend},
		"immediate without allowedTopologies":   {class: class(immediate), topologies: requireError{err: excluded}, want: Contend},
		"immediate and allowed":                 {class: class(immediate, term), topologies: requireError{}, want: Contend},
		"immediate and excluded":                {class: class(immediate, term), topologies: requireError{err: excluded}, want: Ignored, wantErr: excluded},
		"immediate, the driver has no topology": {class: class(immediate, term), want: Contend},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			claim := fixture.Claim("c")
			if tc.selected != "" {
				claim.SelectedNode(tc.selected)
			}
			o := &Ownership{Reader: &lookup.Reader{Node: "n1", Topologies: tc.topologies}, ImmediateBinding: !tc.off}
			got, err := o.Decide(t.Context(), claim.Obj(), tc.class)
			if got != tc.want || !errors.Is(err, tc.wantErr) {
				t.Errorf("Decide = %d, %v, want %d, %v", got, err, tc.want, tc.wantErr)
			}
		})
	}
}
