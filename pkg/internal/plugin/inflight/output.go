package inflight

import (
	"cmp"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
)

// The states of an operation. The values are API.
const (
	operationHeld      = "InFlight"    // a process holds the Lease
	operationLeft      = "Left"        // no process holds and renews the Lease
	operationForgotten = "Forgotten"   // ended by hand, not yet processed by the sidecar
	operationFinished  = "Finished"    // the record only delays the deletion of the volume
	operationBroken    = "NotReplayed" // it cannot be parsed, or belongs into another Lease
)

// operationsReport is the JSON output. Its names are API.
type operationsReport struct {
	Version    int               `json:"version"`
	Driver     string            `json:"driver"`
	Namespace  string            `json:"namespace"`
	Operations []operationReport `json:"operations"`
	// AllNamespaces is set if the operations are not only those of Namespace.
	AllNamespaces bool `json:"allNamespaces"`
	// Notes say which operations the list may lack, and how one without a PVC ends.
	Notes []string `json:"notes,omitempty"`
}

type operationReport struct {
	Lease     string `json:"lease"`
	Namespace string `json:"namespace"`
	Driver    string `json:"driver,omitempty"`
	State     string `json:"state"`
	Holder    string `json:"holder,omitempty"`
	// AgeSeconds is the time since the operation was recorded or taken over.
	AgeSeconds int64  `json:"ageSeconds"`
	Claim      string `json:"claim,omitempty"` // namespace/name
	ClaimUID   string `json:"claimUID,omitempty"`
	Volume     string `json:"volume,omitempty"`
	Node       string `json:"node,omitempty"`
	// LastAnswer is the message of the event about the last failure of the operation.
	LastAnswer string `json:"lastAnswer,omitempty"`
	// LastAnswerUnknown is set if the events cannot be read.
	LastAnswerUnknown bool `json:"lastAnswerUnknown,omitempty"`
	// Problem is why the operation is not continued.
	Problem string `json:"problem,omitempty"`
	// PersistentVolume has the volume of the operation. PersistentVolumeUnknown is set if that cannot be looked up.
	PersistentVolume        string `json:"persistentVolume,omitempty"`
	PersistentVolumeUnknown bool   `json:"persistentVolumeUnknown,omitempty"`
	// EndsAt is when a finished operation stops delaying the deletion, if its record says so.
	EndsAt time.Time `json:"endsAt,omitzero"`
}

// operationReportOf describes a record. saved is whether a PersistentVolume has its volume.
func operationReportOf(record operations.Record, saved bool, now time.Time) operationReport {
	r := operationReport{Lease: record.Lease.Name, Namespace: record.Lease.Namespace, State: operationLeft, EndsAt: record.EndsAt()}
	r.Holder = ptr.Deref(record.Lease.Spec.HolderIdentity, "")
	if since := record.Since(); !since.IsZero() {
		r.AgeSeconds = int64(now.Sub(since) / time.Second)
	}
	if op := locate.Described(record); op.VolumeName != "" {
		r.Claim, r.ClaimUID = op.Claim.Namespace+"/"+op.Claim.Name, string(op.Claim.UID)
		r.Driver, r.Volume, r.Node = op.Driver, op.VolumeName, op.Node
	}
	if saved {
		r.PersistentVolume = r.Volume
	}
	switch {
	case record.Err != nil:
		r.State, r.Problem = operationBroken, record.Err.Error()
	case record.Forgotten:
		r.State = operationForgotten
	case saved, record.Finished():
		r.State = operationFinished
	case record.Held(now):
		r.State = operationHeld
	}
	return r
}

// maxAnswerBytes limits the column LAST RESULT, unless the table is wide.
const maxAnswerBytes = 80

// WriteTable implements query.Answer.
func (r operationsReport) WriteTable(p *query.Page, wide bool) {
	if len(r.Operations) == 0 {
		p.Textf("%s", r.noOperation())
	}
	var rows [][]string
	for _, op := range r.Operations {
		age := duration.HumanDuration(time.Duration(op.AgeSeconds) * time.Second)
		last := query.OneLine(op.outcome())
		if !wide {
			last = query.Shorten(last, maxAnswerBytes)
		}
		rows = append(rows, []string{op.Lease, op.State, age, query.OrNone(op.Claim), query.OrNone(op.Volume), op.Namespace, query.OrNone(op.Node), last})
	}
	header := []string{"LEASE", "STATE", "AGE", "CLAIM", "VOLUME", "NAMESPACE", "NODE", "LAST RESULT"}
	if wide {
		p.Table("", header, rows)
	} else {
		p.NarrowTable(header, rows, "NODE", "VOLUME", "NAMESPACE")
	}
	for _, note := range r.Notes {
		p.Textf("%s", note)
	}
}

// outcome returns the column LAST RESULT.
func (op operationReport) outcome() string {
	switch {
	case op.Problem != "" && op.PersistentVolume != "":
		return "its PersistentVolume exists; " + op.Problem
	case op.State == operationFinished && !op.EndsAt.IsZero():
		return "OK; the record delays a deletion until " + op.EndsAt.UTC().Format(time.RFC3339)
	case op.State == operationFinished:
		return "OK; its PersistentVolume exists"
	case op.LastAnswerUnknown:
		return "<unknown>"
	}
	return query.OrNone(cmp.Or(op.Problem, op.LastAnswer))
}

// noOperation says where no operation was found.
func (r operationsReport) noOperation() string {
	whose, where := "any driver", "any namespace"
	if r.Driver != "" {
		whose = "driver " + r.Driver
	}
	if !r.AllNamespaces {
		where = "namespace " + r.Namespace
	}
	return fmt.Sprintf("No operation of %s is recorded in %s.", whose, where)
}
