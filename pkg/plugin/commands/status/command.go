package status

import (
	"cmp"
	"context"
	"errors"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

const statusHelp = `csi-provisioner status shows, for each CSI driver, whether its sidecar
is working, what is waiting and why, and which command to run next. It includes
drivers that use external-provisioner. For each StorageClass, it shows what
happens when a PVC is deleted, and warns about misspelled or misplaced settings.
It also lists the volumes that were recently reported as possibly left behind.

It changes nothing and reads no Secrets. Attach its -o yaml output to bug
reports.

Usage: csi-provisioner status [flags]

An object is stuck if its last attempt failed, if it needs someone to intervene,
or if a wait that should end by itself has lasted five minutes. A pod is stuck
only if no node that it selects can reach its volumes. Other problems with pods,
workloads and expansions are warnings. The command finds the cluster as kubectl
does, and reports what it is not allowed to read.

Exit code: 0 if nothing is stuck, 1 if something is stuck or that is unknown,
2 for an invalid command line.`

// command holds the flags of the status command.
type command struct {
	query.Base
	// onlyDriver is the value of --driver. It is empty for all drivers.
	onlyDriver string
	// namespace is the namespace of the PVCs to show. It is empty for all namespaces.
	namespace string
}

// NewCommand returns the status command.
func NewCommand(opts *options.Options) query.Command {
	const short = "Show what is stuck in the cluster, and why"
	c := &command{Base: query.NewBase(opts, query.DefaultWait, "status", short, statusHelp)}
	c.Own.StringVar(&c.onlyDriver, "driver", "", "Show only the driver with this `name`.")
	c.Own.StringVarP(&c.namespace, "namespace", "n", "",
		"Show only the PVCs in this `namespace`, with their volumes and drivers. "+
			"RBAC permissions in that namespace are enough.")
	c.AddShared()
	return c
}

// ValidateArgs implements query.Command.
func (c *command) ValidateArgs(findings *options.Findings) {
	findings.Namespace("namespace", c.namespace)
	c.Base.ValidateArgs(findings)
}

// Answer implements query.Command. Unless the verdict is "ok", it returns an error along with the
// report, so that the command exits with 1.
func (c *command) Answer(ctx context.Context) (query.Answer, error) {
	// In a sidecar's container, AdoptProcess replaces c.Options with the options of that sidecar.
	commandOptions := c.Options
	c.AdoptProcess()
	clients, err := query.ReadOnlyClients(ctx, c.Options)
	if err != nil {
		return nil, err
	}
	defaultNamespace, err := c.defaultNamespace(ctx)
	if err != nil {
		return nil, err
	}

	state, err := read(ctx, clients, commandOptions, cmp.Or(c.namespace, defaultNamespace), c.BesideSidecar)
	if err != nil {
		return nil, err
	}
	state.onDemand = follow.New(ctx, clients.Caches, c.namespace)

	result := judge(state, view{
		onlyDriver: c.onlyDriver,
		namespace:  c.namespace,
		now:        clients.Clock.Now(),
		caller:     c.Options,
	})
	result.ClientVersion = c.Version
	if result.Verdict != verdictOK {
		return result, errors.New(result.Summary)
	}
	return result, nil
}

// defaultNamespace returns the namespace to read if the user has named none, and isn't allowed to
// read all namespaces.
func (c *command) defaultNamespace(ctx context.Context) (string, error) {
	if c.BesideSidecar {
		return c.LeaseNamespace(), nil
	}
	return cluster.Namespace(ctx, c.Address())
}
