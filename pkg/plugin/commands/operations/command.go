package operations

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// forgetSubcommand is the first argument of "operations forget LEASE...".
const forgetSubcommand = "forget"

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

// command holds the flags of the operations command.
type command struct {
	query.Base
	// namespace is the value of --namespace. It selects the Leases, not the PVCs.
	namespace     string
	allNamespaces bool
}

// NewCommand returns the operations command.
func NewCommand(opts *options.Options) query.Command {
	c := &command{
		Base: query.NewBase(opts, query.DefaultWait, "operations",
			"List the operations in flight, or end one manually", operationsHelp),
	}
	c.Own.StringVarP(&c.namespace, "namespace", "n", "",
		"The `namespace` of the Leases. Defaults to all namespaces if you can read them, "+
			"and otherwise to the namespace of the leader Lease.")
	c.Own.BoolVarP(&c.allNamespaces, "all-namespaces", "A", false,
		"Fail unless the Leases of all namespaces can be read.")
	c.AddDriver()
	c.AddShared()
	return c
}

// ValidateArgs implements query.Command.
func (c *command) ValidateArgs(findings *options.Findings) {
	switch {
	case len(c.Args) > 0 && c.Args[0] != forgetSubcommand:
		findings.Errorf("unexpected argument %q: omit it to list the operations, or write %s LEASE to end one",
			c.Args[0], forgetSubcommand)
	case c.allNamespaces && c.namespace != "":
		findings.Errorf("specify either --all-namespaces or --namespace")
	case len(c.Args) == 1: // The only argument is "forget".
		findings.Errorf("name the Leases whose operations to forget. To list them, run %s", hint.Plugin("operations"))
	}
	findings.Namespace("namespace", c.namespace)
	c.ValidateSidecar(findings)
}

// Answer implements query.Command. It lists the operations, or ends the named ones.
func (c *command) Answer(ctx context.Context) (query.Answer, error) {
	c.AdoptProcess()
	clients, err := query.Clients(ctx, c.Options)
	if err != nil {
		return nil, err
	}
	driverName, err := c.driverName(ctx)
	if err != nil {
		return nil, err
	}

	search := locate.Search{Client: clients.Lease, Clock: clients.Clock, Driver: driverName, Node: c.NodeName()}
	if !c.allNamespaces {
		// The search falls back to this namespace if the user isn't allowed to read all namespaces.
		search.Namespace = cmp.Or(c.namespace, c.LeaseNamespace())
	}
	allRecords, whyIncomplete, err := search.Operations(ctx)
	if err != nil {
		return nil, err
	}
	records, notes := c.filterByNamespace(allRecords)

	if len(c.Args) > 0 {
		leaseNames := c.Args[1:]
		return forget(ctx, search, records, leaseNames)
	}

	if whyIncomplete != nil {
		notes = append(notes, fmt.Sprintf("There may be more operations: %v.", whyIncomplete))
	}
	report := operationsReport{
		Version:       query.ReportVersion,
		Driver:        driverName,
		Namespace:     search.Namespace,
		Operations:    []operationReport{}, // The JSON has an empty list, not null.
		AllNamespaces: whyIncomplete == nil && c.namespace == "",
		Notes:         notes,
	}
	addOperations(ctx, &report, clients, records)
	return report, nil
}

// driverName returns the driver that --driver names or, without that flag, the driver that listens
// on the CSI socket. It returns "" if the command applies to all drivers.
func (c *command) driverName(ctx context.Context) (string, error) {
	if c.Driver != "" {
		return c.Driver, nil
	}
	if !c.IsSet("csi-address") && !c.HasSocket() {
		return "", nil
	}

	identity, connection, err := c.ConnectDriver(ctx)
	if err != nil && c.BesideSidecar {
		// The operations matter most while the driver is down, so show those of all drivers.
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer connection.Close()
	return identity.Name, nil
}

// filterByNamespace returns the records that --namespace selects. If it leaves any out, notes has a
// sentence that names their namespaces.
func (c *command) filterByNamespace(all []operations.Record) (selected []operations.Record, notes []string) {
	var otherNamespaces []string
	for _, record := range all {
		if c.namespace == "" || c.namespace == record.Lease.Namespace {
			selected = append(selected, record)
		} else {
			otherNamespaces = append(otherNamespaces, record.Lease.Namespace)
		}
	}

	if len(otherNamespaces) > 0 {
		names := strings.Join(slices.Compact(otherNamespaces), ", ")
		notes = append(notes, "Other namespaces have operations, which -A lists: "+names+".")
	}
	return selected, notes
}
