package status

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/serverclock"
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

// command has the flags of the command status.
type command struct {
	query.Base
	only      string // the driver; "" for all
	namespace string // of the claims; "" for all
}

// NewCommand returns the command status of csi-provisioner.
func NewCommand(o *options.Options) query.Command {
	c := &command{Base: query.NewBase(o, time.Minute, "status", "Show what is stuck in the cluster, and why", statusHelp)}
	c.Own.StringVar(&c.only, "driver", "", "Show only the driver with this `name`.")
	c.Own.StringVarP(&c.namespace, "namespace", "n", "",
		"Show only the PVCs in this `namespace`, with their volumes and drivers. RBAC permissions in that namespace are enough.")
	c.AddShared()
	return c
}

// ValidateArgs implements query.Command.
func (o *command) ValidateArgs(f *options.Findings) {
	f.Namespace("namespace", o.namespace)
	o.Base.ValidateArgs(f)
}

// Answer implements query.Command.
func (o *command) Answer(ctx context.Context) (query.Answer, error) {
	caller := o.Options
	o.AdoptProcess()
	clients, err := query.ReadOnlyClients(ctx, caller)
	if err != nil {
		return nil, err
	}
	fallback := o.LeaseNamespace()
	if !o.BesideSidecar {
		if fallback, err = cluster.Namespace(ctx, o.Address()); err != nil {
			return nil, err
		}
	}
	s, err := read(ctx, clients.Caches, caller, cmp.Or(o.namespace, fallback))
	if err != nil {
		return nil, err
	}
	s.followed = follow.New(ctx, clients.Caches, o.namespace)
	r := judge(s, view{only: o.only, namespace: o.namespace, now: serverclock.Of(clients.Caches).Now(), caller: o.Options})
	r.ClientVersion = o.Version
	if r.Verdict != verdictOK {
		return r, errors.New(r.Summary)
	}
	return r, nil
}
