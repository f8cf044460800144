package status

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

const statusHelp = `csi-provisioner status shows for each driver of the cluster whether its sidecar works, what waits and
why, and the command to run next. Drivers with external-provisioner are listed too. It changes nothing
and reads no Secret; -o yaml is the attachment for a bug report. For each StorageClass it says what deleting
a claim does, and it warns of settings that are misspelled or misplaced.

Usage: csi-provisioner status [flags]

An object is stuck if its last attempt failed, if somebody has to remove the cause of its wait, or after
five minutes of a wait that should end by itself. It finds the cluster like kubectl, and says what it
may not read. Exit code: 0 if nothing is stuck, 1 if something is or if that is unknown, 2 for a wrong command line.`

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
		"Show only the claims of this `namespace`, with their volumes and drivers. Rights in that namespace are enough.")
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
	caller, sameCluster := o.Options, o.SameCluster()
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
	r := judge(s, view{only: o.only, namespace: o.namespace, program: o.Program, sameCluster: sameCluster, now: time.Now(), caller: o.Options})
	r.ClientVersion = o.Version
	if r.Verdict != verdictOK {
		return r, errors.New(r.Summary)
	}
	return r, nil
}
