package app

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

const explainHelp = `csi-provisioner explain shows why a claim is pending, or why the volume of a PersistentVolume is not
deleted: the conditions that the sidecar checks, and the CSI request that it would send. It runs the code of
the sidecar, changes nothing in the cluster and reads no contents of secrets. It asks the driver for its
identity, with --node-deployment for its node and, where nodes contend for a claim, for its capacity.

Usage: csi-provisioner explain [flags] NAME | pvc/NAME | NAMESPACE/NAME    a PersistentVolumeClaim
       csi-provisioner explain [flags] pv/NAME                             a PersistentVolume
       csi-provisioner explain [flags] -A                                  all claims that wait for a volume

As kubectl-csi_provisioner in the PATH it is a kubectl plugin: kubectl csi_provisioner explain NAME.

It finds the sidecar and its arguments: in the sidecar's container by the running process, elsewhere by the
driver's Leases. What it cannot see is unknown. All flags of csi-provisioner are accepted, and win over those
that it finds.

As in kubectl, --kubeconfig has precedence over KUBECONFIG. Without these and --master it uses the service
account in a cluster, and ~/.kube/config elsewhere. Exit code: 0 if the object could be explained, 1 if not,
2 for a wrong command line.

The state in the memory of a running sidecar, such as its backoff after a failure, is not considered.`

// explainOptions are the options of the command explain.
type explainOptions struct {
	queryOptions
	claim     string
	namespace string
	pv        string
	all       bool // unbound claims of all namespaces
}

func newExplainOptions(o *Options) *explainOptions {
	e := &explainOptions{queryOptions: newQueryOptions(o, 30*time.Second, "explain", "Show why a claim is pending or a PersistentVolume is not deleted", explainHelp)}
	e.own.StringVarP(&e.namespace, "namespace", "n", "", "The claim's `namespace`. Empty means that of the kubeconfig's context.")
	e.own.BoolVarP(&e.all, "all-namespaces", "A", false, "Explain all unbound claims, one line each. With a socket or --driver, only those of that driver.")
	e.own.StringVar(&e.pv, "pv", "", "Explain the deletion of this PersistentVolume instead of a claim.")
	e.addDriver()
	e.addCapabilities()
	e.addShared()
	return e
}

func (o *explainOptions) validate(f *findings) {
	switch {
	case o.all && (o.pv != "" || o.namespace != "" || len(o.args) > 0):
		f.errorf("--all-namespaces explains all claims that are not bound: name no object and no namespace")
	case o.all:
	case o.pv != "" && len(o.args) > 0:
		f.errorf("explain either claim %s or --pv %s, not both", o.args[0], o.pv)
	case o.pv == "" && len(o.args) == 0:
		f.errorf("name a claim to explain, or a PersistentVolume as pv/NAME; -A explains all claims that are not bound")
	case len(o.args) > 1:
		f.errorf("explain one claim at a time, not %q", o.args)
	case len(o.args) == 1:
		if err := o.setObject(o.args[0]); err != nil {
			f.errs = append(f.errs, err)
		}
		o.args = nil
	}
	f.namespace("namespace", o.namespace)
	o.validateSidecar(f)
}

// The names of the kinds, as in kubectl.
var (
	claimKinds = []string{"pvc", "persistentvolumeclaim", "persistentvolumeclaims"}
	pvKinds    = []string{"pv", "persistentvolume", "persistentvolumes"}
)

// setObject parses NAME, pvc/NAME, NAMESPACE/NAME or pv/NAME. A namespace with the name of a kind needs --namespace.
func (o *explainOptions) setObject(arg string) error {
	before, name, found := strings.Cut(arg, "/")
	switch {
	case !found:
		o.claim = arg
	case before == "" || name == "" || strings.Contains(name, "/"):
		return fmt.Errorf("%q names nothing: write NAME, pvc/NAME, NAMESPACE/NAME or pv/NAME", arg)
	case slices.Contains(claimKinds, before):
		o.claim = name
	case slices.Contains(pvKinds, before):
		o.pv = name
	case o.namespace != "" && o.namespace != before:
		return fmt.Errorf("%q and --namespace=%s name two namespaces, delete one of them", arg, o.namespace)
	default:
		o.namespace, o.claim = before, name
	}
	return nil
}
