package explain

import (
	"context"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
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

	// claimName and namespace identify the PVC to explain. claimName is empty for other objects.
	claimName string
	namespace string
	// pvName is the PersistentVolume to explain. It is empty for other objects.
	pvName string
	// all is --all-namespaces, which explains every waiting object.
	all bool
	// app is the pod or workload to explain. If claimName is set too, the argument can mean either.
	app workload.Ref
	// appNamespace is the namespace of app. It is empty for the namespace of the current context.
	appNamespace string
}

// NewCommand returns the command explain of csi-provisioner. Only package app can use it.
func NewCommand(o *options.Options) query.Command {
	c := &command{
		Base: query.NewBase(o, query.DefaultWait, "explain",
			"Show what a PVC, pod, workload or PersistentVolume is waiting for", explainHelp),
	}

	c.Own.StringVarP(&c.namespace, "namespace", "n", "",
		"The `namespace` of the object. Defaults to the namespace of the current context.")
	c.Own.BoolVarP(&c.all, "all-namespaces", "A", false,
		"Explain all unbound, Terminating and stuck PVCs and all pending deletions, one per line. "+
			"A socket or --driver limits this to one driver.")
	c.Own.StringVar(&c.pvName, "pv", "", "Explain the deletion of this PersistentVolume instead of a PVC.")
	c.AddDriver()
	c.AddCapabilities()
	c.AddShared()

	c.Completions = map[string]query.Completion{query.Arguments: c.completeKind}
	return c
}

// completeKind returns the shell completions for the first argument, and none for later ones.
func (c *command) completeKind(context.Context) ([]string, error) {
	if len(c.Args) > 0 {
		return nil, nil
	}
	return []string{"pvc/", "pv/", "pod/", "deploy/", "sts/", "ds/", "job/"}, nil
}

// ValidateArgs implements query.Command.
func (c *command) ValidateArgs(findings *options.Findings) {
	hasArgs := len(c.Args) > 0
	hasPVFlag := c.pvName != ""
	switch {
	case c.all:
		if hasArgs || hasPVFlag || c.namespace != "" {
			findings.Errorf("--all-namespaces explains all waiting objects, " +
				"so it takes neither an object nor a namespace")
		}
	case hasPVFlag && hasArgs:
		findings.Errorf("explain either PVC %s or --pv %s, not both", c.Args[0], c.pvName)
	case !hasPVFlag && !hasArgs:
		findings.Errorf("specify a PVC to explain, a pod as pod/NAME, or a PersistentVolume as pv/NAME; " +
			"-A explains all waiting objects")
	case hasArgs:
		if err := c.parseArgs(); err != nil {
			findings.Errs = append(findings.Errs, err)
		}
		c.Args = nil
	}

	findings.Namespace("namespace", c.namespace)
	c.ValidateSidecar(findings)
}
