package status

import (
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// explainOperations returns the driver's unfinished operations in the view, with why each one waits.
// An operation is all CreateVolume calls for one PVC, and is recorded in a Lease.
func (d *driver) explainOperations() []waitingObject {
	var unfinished []waitingObject
	for _, record := range d.ownRecords {
		if !d.hasFinished(record) && d.showsRecord(record) {
			unfinished = append(unfinished, d.explainOperation(record))
		}
	}
	return unfinished
}

// hasFinished reports whether the record says that its operation has finished, or the operation's
// PersistentVolume exists. A record that the sidecar can't replay never counts as finished.
func (d *driver) hasFinished(record operations.Record) bool {
	if record.Err != nil {
		return false
	}
	op := locate.Described(record)
	return record.Finished() || locate.HasVolume(d.pvs[op.VolumeName], op, nil)
}

// explainOperation returns why an operation hasn't finished, and which command tells more.
func (d *driver) explainOperation(record operations.Record) waitingObject {
	op := locate.Described(record)
	claimKey := types.NamespacedName{Namespace: op.Claim.Namespace, Name: op.Claim.Name}

	facts := waits.OperationFacts{
		Record:   record,
		Attempts: d.attempts(op.Claim.UID, op.Node),
		ClaimErr: d.claimsErr,
	}
	// Once the PVC is deleted, the sidecar records the operation's failures on the Lease.
	events := waits.OperationEvents(record, d.events[op.Claim.UID], d.events[record.Lease.UID])
	facts.Failure = d.onDemand.OnNode(waits.LastFailure(events), op.SelectedNode)
	// A PVC with another UID only reuses the name.
	if claim := d.claims[claimKey]; claim != nil && claim.UID == op.Claim.UID {
		facts.Claim = claim
	}

	name := claimKey.String()
	if claimKey.Name == "" {
		// The record is too damaged to name its PVC.
		name = "lease/" + record.Lease.Name
	}
	return waitingObject{
		Wait:     waits.OfOperation(facts, d.now),
		name:     name,
		ownNames: []string{claimKey.Namespace, claimKey.Name},
		next:     hint.Spell(hint.PluginName+" operations -o wide -n %s", record.Lease.Namespace),
	}
}
