package explain

import (
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

const explainHelp = `Show why a PVC is Pending, or why the volume of a PersistentVolume has not been
deleted: the conditions that the sidecar checks, and the CSI request that it
would send. For a Bound PVC, show why its pods have not started or its expansion
has not finished, and what deleting it would do. For a missing PVC, show who
needs it. The output also names the volumes of earlier PVCs with the same name.

Usage: kubectl csi-provisioner explain NAME | pvc/NAME | NAMESPACE/NAME [flags]
       kubectl csi-provisioner explain pv/NAME [flags]
       kubectl csi-provisioner explain -A [flags]

The command runs the sidecar's code, but changes nothing and never reads the
contents of Secrets. If it can reach the driver, it asks for its identity and,
with --node-deployment, for its node and capacity. It cannot see the memory of
a running sidecar, such as its backoff, and reports as unknown whatever it
cannot read.

It finds the sidecar's arguments through the driver's Leases and pods. You can
override them with any flag of the sidecar, except --delete-delay. In the
sidecar's container, it takes those of the running process, but with thousands
of volumes, it needs so much memory there that it can stall the sidecar.

As in kubectl, --kubeconfig takes precedence over KUBECONFIG. Without these or
--master, it uses the service account in a cluster and ~/.kube/config elsewhere.
It exits with 0 if the object could be explained, with 1 if not, and with 2 if
the command line is invalid.`

// command has the options of the command explain.
type command struct {
	query.Base
	claim     string
	namespace string
	pv        string
	all       bool // all objects that wait
}

// NewCommand returns the command explain of csi-provisioner. Only package app can use it.
func NewCommand(o *options.Options) query.Command {
	e := &command{
		Base: query.NewBase(o, 30*time.Second, "explain",
			"Show why a PVC is pending or a PersistentVolume is not deleted", explainHelp),
	}
	e.Own.StringVarP(&e.namespace, "namespace", "n", "",
		"The `namespace` of the PVC. Defaults to the namespace of the current context.")
	e.Own.BoolVarP(&e.all, "all-namespaces", "A", false,
		"Explain all unbound, Terminating and stuck PVCs and all pending deletions, one per line. A socket or --driver limits this to one driver.")
	e.Own.StringVar(&e.pv, "pv", "", "Explain the deletion of this PersistentVolume instead of a PVC.")
	e.AddDriver()
	e.AddCapabilities()
	e.AddShared()
	return e
}

// ValidateArgs implements query.Command.
func (o *command) ValidateArgs(f *options.Findings) {
	switch {
	case o.all && (o.pv != "" || o.namespace != "" || len(o.Args) > 0):
		f.Errorf("--all-namespaces explains all waiting objects, so it takes neither an object nor a namespace")
	case o.all:
	case o.pv != "" && len(o.Args) > 0:
		f.Errorf("explain either PVC %s or --pv %s, not both", o.Args[0], o.pv)
	case o.pv == "" && len(o.Args) == 0:
		f.Errorf("specify a PVC to explain, or a PersistentVolume as pv/NAME; -A explains all waiting objects")
	case len(o.Args) > 1:
		f.Errorf("explain one PVC at a time, not %q", o.Args)
	case len(o.Args) == 1:
		object, err := query.ParseObject(o.Args[0], o.namespace)
		if err != nil {
			f.Errs = append(f.Errs, err)
		}
		o.namespace, o.claim, o.pv, o.Args = object.Namespace, object.Claim, object.PV, nil
	}
	f.Namespace("namespace", o.namespace)
	o.ValidateSidecar(f)
}
