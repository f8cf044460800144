package explain

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

const explainHelp = `Show why a PVC is Pending, or why the volume of a PersistentVolume has not been
deleted: the conditions that the sidecar checks, and the CSI request that it
would send. For a Bound PVC, show why its pods are not working or its expansion
has not finished, and what deleting it would do. For a missing PVC, show who
needs it. The output also names the volumes of earlier PVCs with the same name.
For a pod or workload, explain the PVC that holds it up.

Usage: kubectl csi-provisioner explain NAME | pvc/NAME | NAMESPACE/NAME [flags]
       kubectl csi-provisioner explain (pod | deploy | sts | ds | job)/NAME [flags]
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
	// app is the named pod or workload. If claim is set too, the argument can mean either.
	app          workload.Ref
	appNamespace string
}

// NewCommand returns the command explain of csi-provisioner. Only package app can use it.
func NewCommand(o *options.Options) query.Command {
	e := &command{
		Base: query.NewBase(o, 30*time.Second, "explain",
			"Show what a PVC, pod, workload or PersistentVolume is waiting for", explainHelp),
	}
	e.Own.StringVarP(&e.namespace, "namespace", "n", "",
		"The `namespace` of the object. Defaults to the namespace of the current context.")
	e.Own.BoolVarP(&e.all, "all-namespaces", "A", false,
		"Explain all unbound, Terminating and stuck PVCs and all pending deletions, one per line. A socket or --driver limits this to one driver.")
	e.Own.StringVar(&e.pv, "pv", "", "Explain the deletion of this PersistentVolume instead of a PVC.")
	e.AddDriver()
	e.AddCapabilities()
	e.AddShared()
	e.Completions = map[string]query.Completion{query.Arguments: func(context.Context) ([]string, error) {
		if len(e.Args) > 0 {
			return nil, nil
		}
		return []string{"pvc/", "pv/", "pod/", "deploy/", "sts/", "ds/", "job/"}, nil
	}}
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
		f.Errorf("specify a PVC to explain, a pod as pod/NAME, or a PersistentVolume as pv/NAME; -A explains all waiting objects")
	case len(o.Args) > 0:
		err := o.parseArgs()
		if err != nil {
			f.Errs = append(f.Errs, err)
		}
		o.Args = nil
	}
	f.Namespace("namespace", o.namespace)
	o.ValidateSidecar(f)
}

// apiGroup matches what kubectl accepts after the name of a kind.
var apiGroup = regexp.MustCompile(`(\.v1)?\.(apps|batch)?$`)

// otherWorkload matches the built-in kinds that have pods, but that explain doesn't take.
var otherWorkload = regexp.MustCompile(`^(cj|cronjobs?|rs|replicasets?|rc|replicationcontrollers?)$`)

const nameAPod = "name one of its pods instead, as pod/NAME"

// parseArgs sets the object that the arguments name, as NAME, NAMESPACE/NAME, KIND/NAME or KIND NAME.
func (o *command) parseArgs() error {
	arg := strings.Join(o.Args, "/")
	prefix, name, hasPrefix := strings.Cut(arg, "/")
	kind := apiGroup.ReplaceAllString(strings.ToLower(prefix), "")
	ref, err := workload.ParseRef(kind + "/" + name)
	if kind == "job" || kind == "jobs" {
		ref, err = workload.ParseRef("pod/" + name)
		ref.Kind = kindJob
	}

	mayBeNamespace := len(o.Args) == 1 && prefix == kind && cmp.Or(o.namespace, prefix) == prefix
	switch {
	case err == nil:
		o.app = ref
		o.appNamespace = o.namespace
		if !mayBeNamespace {
			return nil
		}
	case hasPrefix && query.IsKind(kind):
		arg = kind + "/" + name
	case hasPrefix && otherWorkload.MatchString(kind) && !mayBeNamespace:
		return fmt.Errorf("cannot explain %q: %s", arg, nameAPod)
	case len(o.Args) > 1:
		return fmt.Errorf("explain one PVC at a time, not %q", o.Args)
	case hasPrefix && cmp.Or(o.namespace, prefix) != prefix:
		return fmt.Errorf("if %q is a workload, %s; if it is a PVC, remove one of its two namespaces", arg, nameAPod)
	}

	object, err := query.ParseObject(arg, o.namespace)
	o.namespace = object.Namespace
	o.claim = object.Claim
	o.pv = object.PV
	return err
}
