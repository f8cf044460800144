package deleted

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
)

const listHelp = `List the volumes of deleted PVCs, with the most urgent first. A PVC counts as
deleted as soon as it or its namespace is Terminating. ERASED IN shows how much
time is left to run undelete. -o wide adds the volume, the StorageClass, the
exact deadline and the reason for it.

Usage: kubectl csi-provisioner deleted [-n NAMESPACE | -A] [flags]

The command changes nothing. It exits with 0 even if the list is empty, with 1
after an error, and with 2 if the command line is invalid.`

// listCommand has the flags of the command deleted.
type listCommand struct {
	query.Base
	namespace string
	all       bool
	only      string // the driver; "" for all
}

// NewListCommand returns the command deleted of csi-provisioner.
func NewListCommand(o *options.Options) query.Command {
	c := &listCommand{Base: query.NewBase(o, time.Minute, "deleted", "List the volumes of deleted PVCs", listHelp)}
	c.Own.StringVarP(&c.namespace, "namespace", "n", "",
		"The `namespace` of the deleted PVCs, even if it was deleted too. Defaults to the namespace of the current context.")
	c.Own.BoolVarP(&c.all, "all-namespaces", "A", false, "List the volumes of all namespaces.")
	c.Own.StringVar(&c.only, "driver", "", "List only the volumes of the driver with this `name`.")
	c.ListsNames = true
	c.AddShared()
	c.Completions = map[string]query.Completion{"namespace": completion(o, "", namespaceOf), "driver": completion(o, "", driverOf)}
	return c
}

// ValidateArgs implements query.Command.
func (o *listCommand) ValidateArgs(f *options.Findings) {
	if o.all && o.namespace != "" {
		f.Errorf("specify either --all-namespaces or --namespace")
	}
	f.Namespace("namespace", o.namespace)
	o.Base.ValidateArgs(f)
}

// Answer implements query.Command.
func (o *listCommand) Answer(ctx context.Context) (query.Answer, error) {
	o.AdoptProcess()
	c, err := connect(ctx, o.Options, false)
	if err == nil && !o.all {
		o.namespace, err = namespaceOrDefault(ctx, o.Options, o.namespace)
	}
	if err != nil {
		return nil, err
	}
	s, err := read(ctx, c, o.Options, o.namespace)
	if err != nil {
		return nil, withRole(err)
	}
	return s.list(o.only), nil
}

// list returns the report about the driver with the given name, or about all drivers for "".
func (s *snapshot) list(only string) listReport {
	volumes := s.volumes(func(v *volume) bool { return v.lacksClaim() && (only == "" || v.driver == s.drivers[only]) })
	r := listReport{Version: query.ReportVersion, Time: s.now, Namespace: s.namespace, Volumes: s.entries(volumes)}
	for _, v := range volumes {
		r.Notes = appendNew(r.Notes, v.lossNote(), v.sidecarNote())
	}
	if only != "" && s.drivers[only] == nil {
		r.Notes = append(r.Notes, fmt.Sprintf("No PersistentVolume belongs to driver %q.", only))
	}
	for _, namespace := range s.namespaces {
		if namespace.err != nil {
			r.Notes = append(r.Notes, "PVCs in a namespace that is being deleted may be missing: "+waits.Unreadable("get namespaces", namespace.err)+".")
			break
		}
	}
	r.Notes = append(r.Notes, s.volumeNotes(s.namespace)...)
	r.Unclaimed = filter(s.unclaimed(), func(v unclaimed) bool { return only == "" || v.Driver == only })
	r.complete = only == "" && len(r.Notes) == 0 && len(r.Unclaimed) == 0
	if s.attachmentsErr != nil {
		r.Notes = append(r.Notes, "It is unknown whether the volumes are still attached: "+waits.Unreadable("list volumeattachments", s.attachmentsErr)+".")
	}
	return r
}

// listReport is the JSON output of deleted. Its names are API.
type listReport struct {
	Version   int         `json:"version"`
	Time      time.Time   `json:"time"`
	Namespace string      `json:"namespace,omitempty"`
	Volumes   []entry     `json:"volumes"`
	Unclaimed []unclaimed `json:"unclaimed,omitempty"`
	Notes     []string    `json:"notes,omitempty"`

	// complete reports that neither a filter nor a failed read can have hidden a volume.
	complete bool
}

// WriteTable implements query.Answer.
func (r listReport) WriteTable(p *query.Page, wide bool) {
	switch {
	case len(r.Volumes) > 0:
		r.writeRows(p, wide)
		writeParagraphs(p, appendNew(nil, r.advice()))
	case r.Namespace != "" && r.complete:
		p.Textf("No volumes of deleted PVCs found in namespace %s. If a deleted PVC did not get its volume back, %s. Use -A to list all namespaces.", r.Namespace, dataIsGone)
	default:
		p.Textf("No volumes of deleted PVCs found.")
	}
	if len(r.Unclaimed) > 0 {
		p.Blank()
		writeUnclaimed(p, r.Unclaimed, r.Time, r.Namespace, "")
	}
	writeParagraphs(p, r.Notes)
}

func (r listReport) writeRows(p *query.Page, wide bool) {
	header := []string{"NAMESPACE", "CLAIM", "SIZE", "DELETED", "ERASED IN", "STATE", "VOLUME", "CLASS", "DELETION", "REBINDS", "CREATED", "DRIVER", "CAUSE"}
	first, end := 0, len(header)
	if r.Namespace != "" {
		first = 1
	}
	if !wide {
		end = slices.Index(header, "VOLUME")
	}
	rows := [][]string{header[first:end]}
	for _, e := range r.Volumes {
		rows = append(rows, []string{
			e.Namespace, e.Claim, e.Size, e.deleted, e.erasedIn, e.state,
			e.Volume, query.OrNone(e.Class), e.deletionCell(), e.Rebinds, timeCell(e.Created), e.Driver, e.Cause,
		}[first:end])
	}
	writeUnwrapped(p, "", rows)
}

// writeUnwrapped adds a table with one line for each row, even if the terminal is narrower, as kubectl does.
func writeUnwrapped(p *query.Page, indent string, rows [][]string) {
	var table query.Page
	table.Columns(indent, rows)
	p.Lines(table.String())
}

// advice names the Terminating claims in its commands. Among several others the user must choose, because some were
// discarded on purpose. It returns "" if undelete can save none of the volumes.
func (r listReport) advice() string {
	terminating, others := map[string][]string{}, sets.New[string]()
	rescuable := filter(r.Volumes, func(e entry) bool { return !e.isBeyondRescue })
	for _, e := range rescuable {
		if e.isUrgent {
			terminating[e.Namespace] = appendNew(terminating[e.Namespace], e.Claim)
		} else {
			others.Insert(e.Namespace + "/" + e.Claim)
		}
	}
	command := func(namespace string, claims ...string) string {
		return hint.Command(remedy.UndeleteClaims(namespace, claims...))
	}
	switch {
	case len(rescuable) == 0:
		return ""
	case len(terminating) > 0:
	case len(others) == 1:
		return "To get the data back, run: " + command(rescuable[0].Namespace, rescuable[0].Claim)
	default:
		return "To get the data back, fill in the capitalized words from the table, and run: " + command(cmp.Or(r.Namespace, "NAMESPACE"), "CLAIM")
	}
	advice := []string{"To get the data of a Terminating PVC back, run this before its pods stop:"}
	for _, namespace := range slices.Sorted(maps.Keys(terminating)) {
		advice = append(advice, command(namespace, terminating[namespace]...))
	}
	if len(others) > 0 {
		advice = append(advice, "Add the names of any other PVCs that you want back.")
	}
	return strings.Join(advice, " ")
}

// Names implements query.Named. The names have the form that undelete takes.
func (r listReport) Names() (names []string) {
	for _, e := range r.Volumes {
		names = append(names, "pv/"+e.Volume)
	}
	return names
}
