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

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

const listHelp = `List the volumes of deleted PVCs, with the most urgent first. A PVC counts as
deleted as soon as it or its namespace is Terminating. ERASED IN shows how much
time is left to run undelete. -o wide adds the volume, the StorageClass, the
exact deadline and the reason for it.

Usage: kubectl csi-provisioner deleted [-n NAMESPACE | -A] [flags]

The command changes nothing. It exits with 0 even if the list is empty, with 1
after an error, and with 2 if the command line is invalid.`

// listCommand is the command deleted.
type listCommand struct {
	query.Base
	namespace     string
	allNamespaces bool
	// driverName is the value of --driver, or "" for all drivers.
	driverName string
}

// NewListCommand returns the command deleted of csi-provisioner.
func NewListCommand(o *options.Options) query.Command {
	c := &listCommand{Base: query.NewBase(o, query.DefaultWait, "deleted", "List the volumes of deleted PVCs", listHelp)}
	c.Own.StringVarP(&c.namespace, "namespace", "n", "",
		"The `namespace` of the deleted PVCs, even if it was deleted too. "+
			"Defaults to the namespace of the current context.")
	c.Own.BoolVarP(&c.allNamespaces, "all-namespaces", "A", false, "List the volumes of all namespaces.")
	c.Own.StringVar(&c.driverName, "driver", "", "List only the volumes of the driver with this `name`.")
	c.ListsNames = true
	c.AddShared()

	c.Completions = map[string]query.Completion{
		"namespace": completion(o, "", namespaceWords),
		"driver":    completion(o, "", driverWords),
	}
	return c
}

// ValidateArgs implements query.Command.
func (o *listCommand) ValidateArgs(f *options.Findings) {
	if o.allNamespaces && o.namespace != "" {
		f.Errorf("specify either --all-namespaces or --namespace")
	}
	f.Namespace("namespace", o.namespace)
	o.Base.ValidateArgs(f)
}

// Answer implements query.Command.
func (o *listCommand) Answer(ctx context.Context) (query.Answer, error) {
	o.AdoptProcess()
	c, err := connect(ctx, o.Options, readOnly)
	if err != nil {
		return nil, err
	}
	if !o.allNamespaces {
		o.namespace, err = namespaceOrDefault(ctx, o.Options, o.namespace)
		if err != nil {
			return nil, err
		}
	}

	s, err := read(ctx, c, o.Options, o.namespace)
	if err != nil {
		return nil, withRoleHint(err)
	}
	return s.list(o.driverName), nil
}

// listReport is the output of deleted. Its JSON names are API.
type listReport struct {
	Version   int               `json:"version"`
	Time      time.Time         `json:"time"`
	Namespace string            `json:"namespace,omitempty"`
	Volumes   []entry           `json:"volumes"`
	Unclaimed []unclaimedVolume `json:"unclaimed,omitempty"`
	Notes     []string          `json:"notes,omitempty"`

	// isComplete reports that neither a filter nor a failed read can have hidden a volume. Only then
	// may an empty report say that the data is gone.
	isComplete bool
}

// list returns the report about the driver with the given name, or about all drivers for "".
func (s *clusterState) list(driverName string) listReport {
	volumes := s.findVolumes((*volume).lacksClaim)
	unclaimed := s.unclaimedVolumes()
	if driverName != "" {
		volumes = lists.Filter(volumes, func(v *volume) bool { return v.driver == s.drivers[driverName] })
		unclaimed = without(unclaimed, func(v unclaimedVolume) bool { return v.Driver != driverName })
	}

	entries := s.entries(volumes)
	notes := s.listNotes(volumes, entries, driverName)
	isComplete := driverName == "" && len(notes) == 0 && len(unclaimed) == 0
	// This note is added afterwards, because unknown attachments don't hide a volume.
	if s.attachmentsErr != nil {
		cause := waits.Unreadable("list volumeattachments", s.attachmentsErr)
		notes = append(notes, "It is unknown whether the volumes are still attached: "+cause+".")
	}

	return listReport{
		Version:    query.ReportVersion,
		Time:       s.now,
		Namespace:  s.namespace,
		Volumes:    entries,
		Unclaimed:  unclaimed,
		Notes:      notes,
		isComplete: isComplete,
	}
}

// listNotes returns the notes about the listed volumes, and about what the list may lack.
func (s *clusterState) listNotes(volumes []*volume, entries []entry, driverName string) []string {
	var notes []string
	for _, v := range volumes {
		notes = appendNew(notes, v.nodeLossNote(), v.forecastNote())
	}
	notes = append(notes, keptNotes(entries)...)
	if driverName != "" && s.drivers[driverName] == nil {
		notes = append(notes, fmt.Sprintf("No PersistentVolume belongs to driver %q.", driverName))
	}
	for _, name := range slices.Sorted(maps.Keys(s.namespaces)) {
		if err := s.namespaces[name].err; err != nil {
			cause := waits.Unreadable("get namespaces", err)
			notes = append(notes, "PVCs in a namespace that is being deleted may be missing: "+cause+".")
			break
		}
	}
	return append(notes, s.brokenPVNotes(s.namespace)...)
}

// keptNotes names the volumes whose files the sidecar will keep. The table shows that only with -o wide.
func keptNotes(entries []entry) (notes []string) {
	for _, e := range entries {
		if e.spared == "" {
			continue
		}
		if len(notes) == maxDescribed {
			return append(notes, "The same goes for more volumes. Use -o wide to see them.")
		}
		notes = append(notes, fmt.Sprintf("The PersistentVolume of PVC %s/%s will be removed, but %s.",
			e.Namespace, e.Claim, e.spared))
	}
	return notes
}

// WriteTable implements query.Answer.
func (r listReport) WriteTable(page *query.Page, wide bool) {
	switch {
	case len(r.Volumes) > 0:
		r.writeRows(page, wide)
		writeParagraphs(page, appendNew(nil, r.advice()))
	case r.Namespace != "" && r.isComplete:
		page.Textf("No volumes of deleted PVCs found in namespace %s. "+
			"If a deleted PVC did not get its volume back, %s. Use -A to list all namespaces.", r.Namespace, dataIsGone)
	default:
		page.Textf("No volumes of deleted PVCs found.")
	}

	if len(r.Unclaimed) > 0 {
		page.Blank()
		writeUnclaimed(page, r.Unclaimed, r.Time, r.Namespace, "")
	}
	writeParagraphs(page, r.Notes)
}

// writeRows adds the table. NAMESPACE is shown only with -A, and the columns from VOLUME on only
// with -o wide.
func (r listReport) writeRows(page *query.Page, wide bool) {
	header := []string{
		"NAMESPACE", "CLAIM", "SIZE", "DELETED", "ERASED IN", "STATE",
		"VOLUME", "CLASS", "DELETION", "REBINDS", "CREATED", "DRIVER", "CAUSE",
	}
	first := 0
	if r.Namespace != "" {
		first = 1
	}
	end := len(header)
	if !wide {
		end = slices.Index(header, "VOLUME")
	}

	rows := [][]string{header[first:end]}
	for _, e := range r.Volumes {
		cells := []string{
			e.Namespace, e.Claim, e.Size, e.deleted, e.erasedIn, e.state,
			e.Volume, query.OrNone(e.Class), e.deletionCell(), e.Rebinds, timeCell(e.Created), e.Driver, e.Cause,
		}
		rows = append(rows, cells[first:end])
	}
	writeUnwrapped(page, "", rows)
}

// advice says how to get the data back. It returns "" if undelete can save none of the volumes.
func (r listReport) advice() string {
	rescuable := without(r.Volumes, func(e entry) bool { return e.isBeyondRescue })
	if len(rescuable) == 0 {
		return ""
	}

	urgentByNamespace := map[string][]string{}
	otherClaims := sets.New[string]()
	for _, e := range rescuable {
		if e.isUrgent {
			urgentByNamespace[e.Namespace] = appendNew(urgentByNamespace[e.Namespace], e.Claim)
		} else {
			otherClaims.Insert(e.Namespace + "/" + e.Claim)
		}
	}

	if len(urgentByNamespace) == 0 {
		if len(otherClaims) == 1 {
			return "To get the data back, run: " + undeleteHint(rescuable[0].Namespace, rescuable[0].Claim)
		}
		// The user must choose among several claims, because some were deleted on purpose.
		return "To get the data back, fill in the capitalized words from the table, and run: " +
			undeleteHint(cmp.Or(r.Namespace, "NAMESPACE"), "CLAIM")
	}

	advice := []string{"To get the data of a Terminating PVC back, run this before its pods stop:"}
	for _, namespace := range slices.Sorted(maps.Keys(urgentByNamespace)) {
		advice = append(advice, undeleteHint(namespace, urgentByNamespace[namespace]...))
	}
	if len(otherClaims) > 0 {
		advice = append(advice, "Add the names of any other PVCs that you want back.")
	}
	return strings.Join(advice, " ")
}

// undeleteHint returns the undelete command for the claims, marked up for the output.
func undeleteHint(namespace string, claims ...string) string {
	return hint.Command(remedy.UndeleteClaims(namespace, claims...))
}

// Names implements query.Named. The names have the form that undelete takes.
func (r listReport) Names() (names []string) {
	for _, e := range r.Volumes {
		names = append(names, "pv/"+e.Volume)
	}
	return names
}
