package explain

import (
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

const explainHelp = `csi-provisioner explain shows why a claim is pending, or why the volume of a PersistentVolume is not
deleted: the conditions that the sidecar checks, and the CSI request that it would send. It runs the code of
the sidecar, changes nothing in the cluster and reads no contents of secrets. It asks the driver for its
identity, with --node-deployment for its node and, where nodes contend for a claim, for its capacity.
For a bound claim it says what deleting it does. It names the volumes of earlier claims of the same name.

Usage: csi-provisioner explain [flags] NAME | pvc/NAME | NAMESPACE/NAME    a PersistentVolumeClaim
       csi-provisioner explain [flags] pv/NAME                             a PersistentVolume
       csi-provisioner explain [flags] -A                                  all claims and PersistentVolumes that wait

As kubectl-csi_provisioner in the PATH it is a kubectl plugin: kubectl csi_provisioner explain NAME.

It finds the sidecar and its arguments: in the sidecar's container by the running process, elsewhere by the
driver's Leases and pods. What it cannot see is unknown. All flags of csi-provisioner are accepted, and win over those
that it finds.

As in kubectl, --kubeconfig has precedence over KUBECONFIG. Without these and --master it uses the service
account in a cluster, and ~/.kube/config elsewhere. Exit code: 0 if the object could be explained, 1 if not,
2 for a wrong command line.

The state in the memory of a running sidecar, such as its backoff after a failure, is not considered.`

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
			"Show why a claim is pending or a PersistentVolume is not deleted", explainHelp),
	}
	e.Own.StringVarP(&e.namespace, "namespace", "n", "",
		"The claim's `namespace`. Empty means that of the kubeconfig's context.")
	e.Own.BoolVarP(&e.all, "all-namespaces", "A", false,
		"Explain all unbound and terminating claims and all pending deletions, one line each. With a socket or --driver, only those of that driver.")
	e.Own.StringVar(&e.pv, "pv", "", "Explain the deletion of this PersistentVolume instead of a claim.")
	e.AddDriver()
	e.AddCapabilities()
	e.AddShared()
	return e
}

// ValidateArgs implements query.Command.
func (o *command) ValidateArgs(f *options.Findings) {
	switch {
	case o.all && (o.pv != "" || o.namespace != "" || len(o.Args) > 0):
		f.Errorf("--all-namespaces explains all objects that wait: name no object and no namespace")
	case o.all:
	case o.pv != "" && len(o.Args) > 0:
		f.Errorf("explain either claim %s or --pv %s, not both", o.Args[0], o.pv)
	case o.pv == "" && len(o.Args) == 0:
		f.Errorf("name a claim to explain, or a PersistentVolume as pv/NAME; -A explains all that wait")
	case len(o.Args) > 1:
		f.Errorf("explain one claim at a time, not %q", o.Args)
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
