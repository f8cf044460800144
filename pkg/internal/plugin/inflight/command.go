package inflight

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/serverclock"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
)

// forgetWord is the word after "operations" that ends operations.
const forgetWord = "forget"

const operationsHelp = `List the CreateVolume operations that are in flight or were left unfinished on
any node, as recorded in Leases. An operation whose PersistentVolume exists is
Finished, and its record only delays a deletion. "forget" ends an operation
manually, and says whether its volume may be left in the storage system.

Usage: kubectl csi-provisioner operations [flags]
       kubectl csi-provisioner operations forget LEASE... [flags]

Without --driver or a driver's socket, it lists the operations of all drivers.
In the sidecar's container, it takes the arguments of the running process. It
exits with 0 on success, with 1 after an error, and with 2 if the command line
is invalid.`

// command has the flags of the command operations.
type command struct {
	query.Base
	namespace string
	all       bool
}

// NewCommand returns the command operations of csi-provisioner. Only package app can use it.
func NewCommand(o *options.Options) query.Command {
	c := &command{
		Base: query.NewBase(o, 30*time.Second, "operations", "List the operations in flight, or end one manually",
			operationsHelp),
	}
	c.Own.StringVarP(&c.namespace, "namespace", "n", "",
		"The `namespace` of the Leases. Defaults to all namespaces if you can read them, and otherwise to the namespace of the leader Lease.")
	c.Own.BoolVarP(&c.all, "all-namespaces", "A", false, "Fail unless the Leases of all namespaces can be read.")
	c.AddDriver()
	c.AddShared()
	return c
}

// ValidateArgs implements query.Command.
func (o *command) ValidateArgs(f *options.Findings) {
	switch {
	case len(o.Args) > 0 && o.Args[0] != forgetWord:
		f.Errorf("unexpected argument %q: omit it to list the operations, or write %s LEASE to end one",
			o.Args[0], forgetWord)
	case o.all && o.namespace != "":
		f.Errorf("specify either --all-namespaces or --namespace")
	case len(o.Args) == 1:
		f.Errorf("name the Leases whose operations to forget. To list them, run %s", hint.Plugin("operations"))
	}
	f.Namespace("namespace", o.namespace)
	o.ValidateSidecar(f)
}

// Answer implements query.Command: it lists operations, or ends the named ones.
func (o *command) Answer(ctx context.Context) (query.Answer, error) {
	caller := o.Options // its rate limits apply, not those of the sidecar
	o.AdoptProcess()
	config, err := cluster.RESTConfig(ctx, o.Address())
	if err != nil {
		return nil, err
	}
	clients, err := caller.Clients(config)
	if err != nil {
		return nil, err
	}
	name, err := o.driverName(ctx)
	if err != nil {
		return nil, err
	}
	search := locate.Search{Client: clients.Lease, Driver: name, Node: o.NodeName()}
	if !o.all {
		search.Namespace = cmp.Or(o.namespace, o.LeaseNamespace())
	}
	all, unseen, err := search.Operations(ctx)
	if err != nil {
		return nil, err
	}
	records, notes := o.narrow(all)
	if unseen != nil {
		notes = append(notes, fmt.Sprintf("There may be more operations: %v.", unseen))
	}
	if len(o.Args) > 0 {
		return forget(ctx, search, records, o.Args[1:])
	}
	report := operationsReport{
		Version: query.ReportVersion, Driver: name, Namespace: search.Namespace, Operations: []operationReport{},
		AllNamespaces: unseen == nil && o.namespace == "", Notes: notes,
	}
	addOperations(ctx, &report, clients, records)
	return report, nil
}

// addOperations looks up the PersistentVolumes and the last answers of the records.
func addOperations(ctx context.Context, report *operationsReport, clients *cluster.Clients, records []operations.Record) {
	failed := failures{client: clients.Core, byNamespace: map[string]warnings{}}
	followed := follow.New(ctx, clients.Caches, metav1.NamespaceAll)
	hasOrphan := false
	for _, record := range records {
		saved, unseen := locate.IsSaved(ctx, clients.Caches, locate.Described(record))
		r := operationReportOf(record, saved, serverclock.Of(clients.Caches).Now())
		if r.PersistentVolumeUnknown = unseen != nil; unseen != nil && !slices.ContainsFunc(report.Operations, isUnknown) {
			report.Notes = append(report.Notes,
				fmt.Sprintf("The PersistentVolumes cannot be read, so some of these operations may have finished: %v.", unseen))
		}
		if op := record.Operation; op != nil && r.State != operationFinished {
			failure, err := failed.last(ctx, record)
			r.LastAnswerUnknown = err != nil
			hasOrphan = hasOrphan || !op.Progress.OrphanedSince.IsZero()
			if answer := followed.OnNode(failure, op.SelectedNode); answer != nil {
				r.LastAnswer = answer.Message
			}
		}
		report.Operations = append(report.Operations, r)
	}
	if hasOrphan {
		report.Notes = append(report.Notes, "An operation has lost its PVC. "+waits.OrphanWayOut+".")
	}
}

func isUnknown(r operationReport) bool { return r.PersistentVolumeUnknown }

// driverName returns the driver whose operations are meant, "" for all.
func (o *command) driverName(ctx context.Context) (string, error) {
	if o.Driver != "" || !o.IsSet("csi-address") && !o.HasSocket() {
		return o.Driver, nil
	}
	identity, d, err := o.ConnectDriver(ctx)
	if err != nil && o.BesideSidecar {
		return "", nil // operations matter most while the driver is down
	}
	if err != nil {
		return "", err
	}
	defer d.Close()
	return identity.Name, nil
}

// narrow returns the operations that --namespace selects, and a note about those that are left out.
func (o *command) narrow(all []operations.Record) (records []operations.Record, notes []string) {
	var elsewhere []string
	for _, record := range all {
		if o.namespace == "" || o.namespace == record.Lease.Namespace {
			records = append(records, record)
		} else {
			elsewhere = append(elsewhere, record.Lease.Namespace)
		}
	}
	if len(elsewhere) > 0 {
		notes = append(notes,
			"Other namespaces have operations, which -A lists: "+strings.Join(slices.Compact(elsewhere), ", ")+".")
	}
	return records, notes
}
