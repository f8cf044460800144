package sharing

import (
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Checker determines whether the volume of a claim may have somebody else's data, because the driver
// returns the same handle or directory for several requests. It compares the volume with existing
// PersistentVolumes, and with volumes that are being created or deleted. It is safe for concurrent use.
type Checker struct {
	reader     *lookup.Reader
	events     *events.Recorder
	states     *claimstate.Table
	claimQueue *loop.Loop[types.UID]
	deletions  *deletions.Tracker
	machine    provisioning.Machine
}

// New returns a Checker that adds claims to the given workqueue when they should be retried.
func New(
	parts *shared.Parts, states *claimstate.Table, claimQueue *loop.Loop[types.UID],
	tracker *deletions.Tracker, machine provisioning.Machine,
) *Checker {
	return &Checker{
		reader:     parts.Reader,
		events:     parts.Events,
		states:     states,
		claimQueue: claimQueue,
		deletions:  tracker,
		machine:    machine,
	}
}
