package deleted

import (
	"context"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
)

const listHelp = `csi-provisioner deleted lists the volumes whose claim is gone, the earliest deadline first. Retained and
reserved volumes are listed too. REBINDS says whether a new claim of the old name gets the volume by
itself; "undelete" brings back the others. -o wide says why a volume is kept.

Usage: csi-provisioner deleted [-n NAMESPACE | -A] [flags]

It changes nothing. Exit code: 0 for any list, 1 for an error, 2 for a wrong command line.`

// listCommand has the flags of the command deleted.
type listCommand struct {
	query.Base
	namespace string
	all       bool
	only      string // the driver; "" for all
}

// NewListCommand returns the command deleted of csi-provisioner.
func NewListCommand(o *options.Options) query.Command {
	c := &listCommand{Base: query.NewBase(o, time.Minute, "deleted", "List the volumes whose claim is gone", listHelp)}
	c.Own.StringVarP(&c.namespace, "namespace", "n", "",
		"The `namespace` of the deleted claims, which may be gone too. Empty means that of the kubeconfig's context.")
	c.Own.BoolVarP(&c.all, "all-namespaces", "A", false, "List the volumes of all namespaces.")
	c.Own.StringVar(&c.only, "driver", "", "List only the volumes of the driver with this `name`.")
	c.AddShared()
	c.Completions = map[string]query.Completion{"namespace": completion(o, namespaceOf), "driver": completion(o, driverOf)}
	return c
}

// ValidateArgs implements query.Command.
func (o *listCommand) ValidateArgs(f *options.Findings) {
	if o.all && o.namespace != "" {
		f.Errorf("give either --all-namespaces or --namespace")
	}
	f.Namespace("namespace", o.namespace)
	o.Base.ValidateArgs(f)
}

// Answer implements query.Command.
func (o *listCommand) Answer(ctx context.Context) (query.Answer, error) {
	undelete := undo.Undelete(o.Program, "VOLUME") + o.SameCluster()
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
		return nil, err
	}
	r := listReport{Version: query.ReportVersion, Time: s.now, Namespace: o.namespace, undelete: undelete}
	volumes := s.volumes(func(v *volume) bool { return v.lacksClaim() && (o.only == "" || v.driver == s.drivers[o.only]) })
	ageMatters := sets.New[string]()
	for _, v := range volumes {
		r.Notes = appendNew(r.Notes, v.sidecarNote())
		if rebind.ChecksNamespace(v.class) {
			ageMatters.Insert(v.claim.Namespace)
		}
	}
	s.readNamespaces(ctx, c, ageMatters.UnsortedList()...)
	r.Volumes = s.entries(volumes)
	if o.only != "" && s.drivers[o.only] == nil {
		r.Notes = append(r.Notes, fmt.Sprintf("No PersistentVolume names driver %q.", o.only))
	}
	if s.attachmentsErr != nil {
		r.Notes = append(r.Notes, "Whether an attachment holds a volume is unknown: "+waits.Unreadable("list volumeattachments", s.attachmentsErr)+".")
	}
	return r, nil
}

// listReport is the JSON output of deleted. Its names are API.
type listReport struct {
	Version   int       `json:"version"`
	Time      time.Time `json:"time"`
	Namespace string    `json:"namespace,omitempty"`
	Volumes   []entry   `json:"volumes"`
	Notes     []string  `json:"notes,omitempty"`

	// undelete is the command that brings a volume back.
	undelete string
}

// WriteTable implements query.Answer.
func (r listReport) WriteTable(p *query.Page, wide bool) {
	header := []string{"NAMESPACE", "CLAIM", "VOLUME", "CLASS", "SIZE", "RELEASED", "DELETION", "REBINDS"}
	if wide {
		header = append(header, "CREATED", "DRIVER", "CAUSE")
	}
	var rows [][]string
	for _, e := range r.Volumes {
		age := "<unknown>"
		if !e.Released.IsZero() {
			age = duration.HumanDuration(max(r.Time.Sub(e.Released), 0)) + " ago"
		}
		row := []string{e.Namespace, e.Claim, e.Volume, query.OrNone(e.Class), e.Size, age, e.deletionCell(), e.Rebinds, timeCell(e.Created), e.Driver, e.Cause}
		rows = append(rows, row[:len(header)])
	}
	switch {
	case len(rows) > 0:
		p.Table("", header, rows)
		p.Blank()
		p.Linef("To bring one back: %s", r.undelete)
	case r.Namespace != "":
		p.Textf("No volume of a deleted claim is left in namespace %s. -A lists those of all namespaces.", r.Namespace)
	default:
		p.Textf("No volume of a deleted claim is left.")
	}
	writeParagraphs(p, r.Notes)
}
