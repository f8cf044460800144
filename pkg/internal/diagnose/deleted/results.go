package deleted

import (
	"errors"
	"slices"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

// The JSON output of undelete. Its names are API; docs/reference/commands.md explains them.

// The values of outcome.
const (
	outcomeReserved = "reserved"
	outcomeBound    = "bound"
	outcomeSkipped  = "skipped"
	outcomeRefused  = "refused"
	outcomeFailed   = "failed"
)

type undeleteReport struct {
	Version int      `json:"version"`
	DryRun  bool     `json:"dryRun,omitempty"`
	Results []result `json:"results"`
	Notes   []string `json:"notes,omitempty"`
}

type result struct {
	Namespace string `json:"namespace"`
	Claim     string `json:"claim,omitempty"`
	Volume    string `json:"volume,omitempty"`
	Success   bool   `json:"success"`
	Outcome   string `json:"outcome"`
	// Cause is why the command has not got further, and Doubt why the data may be gone.
	Cause      string  `json:"cause,omitempty"`
	Doubt      string  `json:"doubt,omitempty"`
	Next       string  `json:"next,omitempty"`
	Candidates []entry `json:"candidates,omitempty"`
	// DeleteAt is the end of a countdown that the command has not stopped.
	DeleteAt time.Time `json:"deleteAt,omitzero"`

	notes []string
}

func (r *undeleteReport) add(done result, err error) {
	done.Success = done.Outcome == outcomeSkipped || (err == nil && done.Doubt == "")
	if err != nil {
		done.Cause = err.Error()
	}
	r.Results, r.Notes = append(r.Results, done), appendNew(r.Notes, done.notes...)
}

// err returns an error unless all volumes are safe.
func (r undeleteReport) err() error {
	var failed []string
	for _, done := range r.Results {
		if !done.Success {
			failed = append(failed, done.Namespace+"/"+done.Claim)
		}
	}
	if len(failed) == 0 {
		return nil
	}
	return errors.New("no success for " + waits.Enumerate(failed, ", "))
}

// WriteTable implements query.Answer.
func (r undeleteReport) WriteTable(p *query.Page, _ bool) {
	if r.DryRun {
		p.Textf("This is a dry run: nothing changes, and no countdown stops.")
	}
	advice := slices.Clone(r.Notes)
	// An application that is deployed before all its volumes are reserved gets empty ones.
	allReserved := !r.DryRun && !slices.ContainsFunc(r.Results, func(done result) bool {
		return done.Outcome == outcomeRefused || done.Outcome == outcomeFailed
	})
	for _, done := range r.Results {
		p.Linef("%s", done.headline())
		for _, detail := range appendNew(nil, done.Doubt, done.Cause) {
			p.Labeled("  ", detail)
		}
		if !done.DeleteAt.IsZero() {
			p.Linef("  The countdown ends at %s.", timeCell(done.DeleteAt))
		}
		var rows [][]string
		for _, e := range done.Candidates {
			rows = append(rows, []string{e.Volume, e.Size, timeCell(e.Created), timeCell(e.Released), e.deletionCell()})
		}
		p.Table("  ", []string{"VOLUME", "SIZE", "CREATED", "RELEASED", "DELETION"}, rows)
		if allReserved {
			advice = appendNew(advice, done.Next)
		}
	}
	writeParagraphs(p, advice)
}

func (r result) headline() string {
	line := r.Namespace + "/" + r.Claim + ": "
	if r.Volume != "" {
		line += "pv/" + r.Volume + " "
	}
	if r.Doubt != "" {
		return line + "reserved, but the data may be gone"
	}
	return line + r.Outcome
}

// appendNew appends the texts that are neither empty nor there already.
func appendNew(to []string, texts ...string) []string {
	for _, text := range texts {
		if text != "" && !slices.Contains(to, text) {
			to = append(to, text)
		}
	}
	return to
}

func writeParagraphs(p *query.Page, paragraphs []string) {
	for _, text := range paragraphs {
		p.Blank()
		p.Textf("%s", text)
	}
}
