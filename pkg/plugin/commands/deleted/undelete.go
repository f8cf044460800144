package deleted

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

const undeleteHelp = `Rescue the volume of a deleted PVC, and print the next steps. The volume is
reserved for the next PVC with the same name and namespace. If the PVC is still
Terminating, its volume first gets the reclaim policy Retain, which needs no
delete delay. If the PersistentVolume is Terminating too, it is recreated. If
only the PersistentVolume was deleted, name it as pv/VOLUME to recreate it under
its PVC, which is briefly Lost. You can run the command again at any time.

Only --restart deletes a PVC or a pod. It replaces a Terminating or recreated
PVC with one that has the old volume, and restarts its pods. It keeps both
volumes.

Usage: kubectl csi-provisioner undelete CLAIM... -n NAMESPACE [flags]
       kubectl csi-provisioner undelete pv/VOLUME... [flags]
       kubectl csi-provisioner undelete --all -n NAMESPACE [flags]

It exits with 0 if every volume is protected and reserved or bound. It exits
with 1 if one is refused, is still in use by a pod, may have lost its data, or
is not ready in time, and with 2 if the command line is invalid.`

// undeleteCommand is the command undelete. This file has its flags and their validation, and
// answer.go runs it.
type undeleteCommand struct {
	query.Base
	// flags has the flags that apply to every request. It names no claim or PV.
	flags request
	// requests has one request for each distinct argument. ValidateArgs sets it.
	requests []request
	// ifUID has the UID prefixes of --if-uid.
	ifUID  []string
	dryRun dryRun
}

// NewUndeleteCommand returns the command undelete of csi-provisioner.
func NewUndeleteCommand(o *options.Options) query.Command {
	c := &undeleteCommand{
		Base: query.NewBase(o, query.DefaultWait, "undelete", "Rescue the volume of a deleted PVC", undeleteHelp),
	}
	c.Own.StringVarP(&c.flags.Namespace, "namespace", "n", "",
		"The `namespace` of the deleted PVC. Defaults to the namespace of the current context.")
	c.Own.BoolVar(&c.flags.all, "all", false, "Undelete all deleted PVCs in --namespace.")
	c.Own.StringVar(&c.flags.asClaim, "as-claim", "",
		"Create a PVC with this `name` for the volume, in its old namespace.")
	c.Own.BoolVar(&c.flags.restart, "restart", false,
		"Delete the PVC and its pods, and wait until a new PVC is Bound to the old volume. "+
			"PodDisruptionBudgets are ignored.")
	c.Own.StringSliceVar(&c.ifUID, "if-uid", nil,
		"With --restart, change nothing unless the UID of each PVC begins with one of these `prefixes`, "+
			"of at least eight characters.")
	c.Own.BoolVar(&c.flags.reserveNow, "reserve-now", false,
		"Reserve the volume of a Terminating PVC even if its pods are still running. "+
			"Delete the pods immediately afterwards: a kubelet that restarts would unmount the volume.")
	c.Own.BoolVar(&c.flags.trustNamespace, "trust-namespace", false,
		"Continue even if the namespace is missing or newer than the volume. "+
			"Whoever has a namespace of that name can then get the data.")
	c.Own.StringVar((*string)(&c.dryRun), "dry-run", string(dryRunNone),
		"Change nothing. With the `strategy` server, the API server still validates the writes; "+
			"with client, they are not sent.")
	c.Own.Lookup("dry-run").NoOptDefVal = string(dryRunServer)
	c.AddShared()

	c.Completions = map[string]query.Completion{
		query.Arguments: c.completeArgument,
		"namespace":     completion(o, "", namespaceWords),
	}
	return c
}

// ValidateArgs implements query.Command.
func (o *undeleteCommand) ValidateArgs(f *options.Findings) {
	o.validateArgumentCount(f)
	o.parseRequests(f)
	if o.flags.all {
		f.Namespace("namespace", o.flags.Namespace)
	}

	var err error
	o.dryRun, err = parseDryRun(string(o.dryRun))
	if err != nil {
		f.Errs = append(f.Errs, err)
	}

	if problems := validation.IsDNS1123Subdomain(o.flags.asClaim); o.Own.Changed("as-claim") && len(problems) > 0 {
		f.Errorf("--as-claim: %q is not a valid PVC name: %s", o.flags.asClaim, strings.Join(problems, "; "))
	}
	// These flags give consent, so "--restart false" must not be taken for --restart.
	for _, flag := range []string{"trust-namespace", "reserve-now", "all", "restart"} {
		o.RefuseStrayBool(f, flag)
	}
	o.validateRestart(f)
	o.ValidateSidecar(f)
}

// validateArgumentCount checks that the number of arguments suits --all and --as-claim.
func (o *undeleteCommand) validateArgumentCount(f *options.Findings) {
	if o.flags.all {
		if len(o.Args) > 0 || o.flags.asClaim != "" {
			f.Errorf("--all takes neither a name nor --as-claim")
		} else if o.flags.Namespace == "" {
			f.Errorf("--all needs --namespace")
		}
		return
	}

	if len(o.Args) == 0 {
		f.Errorf("specify a PVC, a PersistentVolume as pv/NAME, or --all. To list them, run: %s", hint.Plugin("deleted -A"))
	} else if len(o.Args) > 1 && o.flags.asClaim != "" {
		f.Errorf("--as-claim takes only one PVC or PersistentVolume")
	}
}

// parseRequests turns each distinct argument into a request.
func (o *undeleteCommand) parseRequests(f *options.Findings) {
	for _, arg := range distinct(o.Args) {
		object, err := query.ParseObject(arg, o.flags.Namespace)
		if err != nil {
			f.Errs = append(f.Errs, err)
		}
		f.Namespace("namespace", object.Namespace)

		r := o.flags
		r.Object = object
		o.requests = append(o.requests, r)
	}
}

var errOneNamespace = errors.New("--restart takes the PVCs of one namespace: run it once for each")

// validateRestart checks --restart and --if-uid. It reports only the first problem.
func (o *undeleteCommand) validateRestart(f *options.Findings) {
	namespaces := sets.New[string]()
	for _, r := range o.requests {
		if r.Namespace != "" {
			namespaces.Insert(r.Namespace)
		}
	}
	hasIncompatibleFlag := o.flags.all || o.flags.asClaim != "" || o.flags.reserveNow

	hasIfUID := o.Own.Changed("if-uid")
	isTooShort := func(prefix string) bool { return len(prefix) < remedy.UIDLength }
	// An empty value, as from an unset shell variable, must not turn the check off.
	hasInvalidPrefix := len(o.ifUID) == 0 || slices.ContainsFunc(o.ifUID, isTooShort)

	switch {
	case o.flags.restart && hasIncompatibleFlag:
		f.Errorf("--restart cannot be combined with --all, --as-claim or --reserve-now")
	case o.flags.restart && len(namespaces) > 1:
		f.Errs = append(f.Errs, errOneNamespace)
	case hasIfUID && !o.flags.restart:
		f.Errorf("--if-uid needs --restart")
	case hasIfUID && hasInvalidPrefix:
		f.Errorf("--if-uid needs the first %d characters of each PVC's UID, not %q",
			remedy.UIDLength, strings.Join(o.ifUID, ","))
	}
}

// dryRun is the value of --dry-run.
type dryRun string

const (
	dryRunNone   dryRun = "none"
	dryRunClient dryRun = "client"
	dryRunServer dryRun = "server"
)

// parseDryRun accepts the values of kubectl's flag, and booleans.
func parseDryRun(value string) (dryRun, error) {
	if enabled, err := strconv.ParseBool(value); err == nil {
		if enabled {
			return dryRunServer, nil
		}
		return dryRunNone, nil
	}
	if slices.Contains([]dryRun{dryRunNone, dryRunClient, dryRunServer}, dryRun(value)) {
		return dryRun(value), nil
	}
	return "", fmt.Errorf("--dry-run must be none, client or server, not %q", value)
}

// option returns the value for the field DryRun in the options of a write.
func (d dryRun) option() []string {
	if d == dryRunNone {
		return nil
	}
	return []string{metav1.DryRunAll}
}
