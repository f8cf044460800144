package operations

// This file defines the JSON output of the list of operations, and prints the list as a table. The
// JSON names and the values of the states are API.

import (
	"cmp"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
)

// The values of operationReport.State.
const (
	// stateInFlight means that a sidecar process holds the Lease.
	stateInFlight = "InFlight"
	// stateLeft means that no process holds and renews the Lease.
	stateLeft = "Left"
	// stateForgotten means that a user has ended the operation, and the sidecar hasn't noticed yet.
	stateForgotten = "Forgotten"
	// stateFinished means that the record is kept only to delay the deletion of the volume.
	stateFinished = "Finished"
	// stateNotReplayed means that the sidecar won't continue the operation, because the record
	// can't be parsed or belongs in another Lease.
	stateNotReplayed = "NotReplayed"
)

// operationsReport is the list of operations.
type operationsReport struct {
	// Version is the version of this format.
	Version int `json:"version"`
	// Driver is empty if the list covers all drivers.
	Driver string `json:"driver"`
	// Namespace is the namespace of the listed Leases, unless AllNamespaces is true.
	Namespace  string            `json:"namespace"`
	Operations []operationReport `json:"operations"`
	// AllNamespaces is true if the list covers the Leases of all namespaces.
	AllNamespaces bool `json:"allNamespaces"`
	// Notes say which operations the list may lack, and how an operation without a PVC ends.
	Notes []string `json:"notes,omitempty"`
}

// operationReport describes one operation.
type operationReport struct {
	// Lease and Namespace name the Lease that holds the operation's record.
	Lease     string `json:"lease"`
	Namespace string `json:"namespace"`
	Driver    string `json:"driver,omitempty"`
	State     string `json:"state"`
	// Holder is the holderIdentity of the Lease.
	Holder string `json:"holder,omitempty"`
	// AgeSeconds is the time since the operation was recorded or taken over.
	AgeSeconds int64 `json:"ageSeconds"`
	// Claim names the PVC as namespace/name.
	Claim    string `json:"claim,omitempty"`
	ClaimUID string `json:"claimUID,omitempty"`
	// Volume is the name in the CreateVolume request.
	Volume string `json:"volume,omitempty"`
	// Node is the node of the sidecar, for a driver that has a sidecar on each node.
	Node string `json:"node,omitempty"`
	// LastAnswer is the message of the event about the operation's last failure.
	LastAnswer string `json:"lastAnswer,omitempty"`
	// LastAnswerUnknown is true if the events can't be read.
	LastAnswerUnknown bool `json:"lastAnswerUnknown,omitempty"`
	// Problem says why the sidecar won't continue the operation.
	Problem string `json:"problem,omitempty"`
	// PersistentVolume names the PersistentVolume of the operation's volume, if one exists.
	PersistentVolume string `json:"persistentVolume,omitempty"`
	// PersistentVolumeUnknown is true if the PersistentVolume can't be looked up.
	PersistentVolumeUnknown bool `json:"persistentVolumeUnknown,omitempty"`
	// EndsAt is when a finished operation stops delaying the deletion, if its record says so.
	EndsAt time.Time `json:"endsAt,omitzero"`
}

// maxLastResultBytes is the length to which the column LAST RESULT is shortened without -o wide.
const maxLastResultBytes = 80

// WriteTable implements query.Answer.
func (r operationsReport) WriteTable(page *query.Page, wide bool) {
	if len(r.Operations) == 0 {
		page.Textf("%s", r.emptyListMessage())
	}

	header := []string{"LEASE", "STATE", "AGE", "CLAIM", "VOLUME", "NAMESPACE", "NODE", "LAST RESULT"}
	var rows [][]string
	for _, op := range r.Operations {
		rows = append(rows, op.tableRow(wide))
	}
	if wide {
		page.Table("", header, rows)
	} else {
		// The named columns may be dropped to make the table fit.
		page.NarrowTable(header, rows, "NODE", "VOLUME", "NAMESPACE")
	}

	for _, note := range r.Notes {
		page.Textf("%s", note)
	}
}

// emptyListMessage says for which driver, and in which namespace, no operation was found.
func (r operationsReport) emptyListMessage() string {
	drivers := "any driver"
	if r.Driver != "" {
		drivers = "driver " + r.Driver
	}
	namespaces := "any namespace"
	if !r.AllNamespaces {
		namespaces = "namespace " + r.Namespace
	}
	return fmt.Sprintf("No operation of %s is recorded in %s.", drivers, namespaces)
}

// tableRow returns the operation's cells, in the order of the header in WriteTable.
func (op operationReport) tableRow(wide bool) []string {
	lastResult := query.OneLine(op.lastResult())
	if !wide {
		lastResult = query.Shorten(lastResult, maxLastResultBytes)
	}
	return []string{
		op.Lease,
		op.State,
		duration.HumanDuration(time.Duration(op.AgeSeconds) * time.Second),
		query.OrNone(op.Claim),
		query.OrNone(op.Volume),
		op.Namespace,
		query.OrNone(op.Node),
		lastResult,
	}
}

// lastResult returns the full text of the column LAST RESULT.
func (op operationReport) lastResult() string {
	switch {
	case op.Problem != "" && op.PersistentVolume != "":
		return "its PersistentVolume exists; " + op.Problem
	case op.State == stateFinished && !op.EndsAt.IsZero():
		return "OK; the record delays a deletion until " + op.EndsAt.UTC().Format(time.RFC3339)
	case op.State == stateFinished:
		return "OK; its PersistentVolume exists"
	case op.LastAnswerUnknown:
		return "<unknown>"
	default:
		return query.OrNone(cmp.Or(op.Problem, op.LastAnswer))
	}
}
