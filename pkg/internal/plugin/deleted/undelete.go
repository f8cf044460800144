package deleted

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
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

It exits with 0 if every volume is safe and reserved or bound. It exits with 1
if one is refused, is still in use by a pod, may have lost its data, or is not
ready in time, and with 2 if the command line is invalid.`

// dryRun is the value of --dry-run.
type dryRun string

const (
	dryRunNone   dryRun = "none"
	dryRunClient dryRun = "client"
	dryRunServer dryRun = "server"
)

// parseDryRun takes the values of kubectl's flag, and booleans.
func parseDryRun(value string) (dryRun, error) {
	switch enabled, err := strconv.ParseBool(value); {
	case enabled:
		return dryRunServer, nil
	case err == nil:
		return dryRunNone, nil
	case slices.Contains([]dryRun{dryRunNone, dryRunClient, dryRunServer}, dryRun(value)):
		return dryRun(value), nil
	}
	return "", fmt.Errorf("--dry-run must be none, client or server, not %q", value)
}

// option returns the field DryRun of a write.
func (d dryRun) option() []string {
	if d == dryRunNone {
		return nil
	}
	return []string{metav1.DryRunAll}
}

// undeleteCommand has the flags of the command undelete.
type undeleteCommand struct {
	query.Base
	// request has the flags that apply to each of requests.
	request  request
	requests []request
	ifUID    []string
	dryRun   dryRun
}

// NewUndeleteCommand returns the command undelete of csi-provisioner.
func NewUndeleteCommand(o *options.Options) query.Command {
	c := &undeleteCommand{Base: query.NewBase(o, 5*time.Minute, "undelete", "Rescue the volume of a deleted PVC", undeleteHelp)}
	c.Own.StringVarP(&c.request.Namespace, "namespace", "n", "", "The `namespace` of the deleted PVC. Defaults to the namespace of the current context.")
	c.Own.BoolVar(&c.request.all, "all", false, "Undelete all deleted PVCs in --namespace.")
	c.Own.StringVar(&c.request.asClaim, "as-claim", "", "Create a PVC with this `name` for the volume, in its old namespace.")
	c.Own.BoolVar(&c.request.restart, "restart", false,
		"Delete the PVC and its pods, and wait until a new PVC is Bound to the old volume. PodDisruptionBudgets are ignored.")
	c.Own.StringSliceVar(&c.ifUID, "if-uid", nil,
		"With --restart, change nothing unless the UID of each PVC begins with one of these `prefixes`, of at least eight characters.")
	c.Own.BoolVar(&c.request.reserveNow, "reserve-now", false,
		"Reserve the volume of a Terminating PVC even if its pods are still running. Delete the pods immediately afterwards: a kubelet that restarts would unmount the volume.")
	c.Own.BoolVar(&c.request.trustNamespace, "trust-namespace", false,
		"Continue even if the namespace is missing or newer than the volume. Whoever has a namespace of that name can then get the data.")
	c.Own.StringVar((*string)(&c.dryRun), "dry-run", string(dryRunNone),
		"Change nothing. With the `strategy` server, the API server still validates the writes; with client, they are not sent.")
	c.Own.Lookup("dry-run").NoOptDefVal = string(dryRunServer)
	c.AddShared()
	c.Completions = map[string]query.Completion{query.Arguments: c.completeArgument, "namespace": completion(o, "", namespaceOf)}
	return c
}

// ValidateArgs implements query.Command.
func (o *undeleteCommand) ValidateArgs(f *options.Findings) {
	switch {
	case o.request.all && (len(o.Args) > 0 || o.request.asClaim != ""):
		f.Errorf("--all takes neither a name nor --as-claim")
	case o.request.all && o.request.Namespace == "":
		f.Errorf("--all needs --namespace")
	case !o.request.all && len(o.Args) == 0:
		f.Errorf("specify a PVC, a PersistentVolume as pv/NAME, or --all. To list them, run: %s", hint.Plugin("deleted -A"))
	case len(o.Args) > 1 && o.request.asClaim != "":
		f.Errorf("--as-claim takes only one PVC or PersistentVolume")
	}
	var err error
	for _, arg := range appendNew(nil, o.Args...) {
		r := o.request
		if r.Object, err = query.ParseObject(arg, o.request.Namespace); err != nil {
			f.Errs = append(f.Errs, err)
		}
		f.Namespace("namespace", r.Namespace)
		o.requests = append(o.requests, r)
	}
	if o.request.all {
		f.Namespace("namespace", o.request.Namespace)
	}
	if o.dryRun, err = parseDryRun(string(o.dryRun)); err != nil {
		f.Errs = append(f.Errs, err)
	}
	if problems := validation.IsDNS1123Subdomain(o.request.asClaim); o.Own.Changed("as-claim") && len(problems) > 0 {
		f.Errorf("--as-claim: %q is not a valid PVC name: %s", o.request.asClaim, strings.Join(problems, "; "))
	}
	for _, consent := range []string{"trust-namespace", "reserve-now", "all", "restart"} {
		o.RefuseStrayBool(f, consent)
	}
	o.validateRestart(f)
	o.ValidateSidecar(f)
}

func (o *undeleteCommand) validateRestart(f *options.Findings) {
	namespaces := sets.New[string]()
	for _, r := range o.requests {
		namespaces.Insert(r.Namespace)
	}
	// An empty value, as from an unset shell variable, must not turn the check off.
	isTooShort := len(o.ifUID) == 0 || slices.ContainsFunc(o.ifUID, func(prefix string) bool { return len(prefix) < remedy.UIDLength })
	switch {
	case o.request.restart && (o.request.all || o.request.asClaim != "" || o.request.reserveNow):
		f.Errorf("--restart cannot be combined with --all, --as-claim or --reserve-now")
	case o.request.restart && len(namespaces.Delete("")) > 1:
		f.Errs = append(f.Errs, errOneNamespace)
	case !o.Own.Changed("if-uid"):
	case !o.request.restart:
		f.Errorf("--if-uid needs --restart")
	case isTooShort:
		f.Errorf("--if-uid needs the first %d characters of each PVC's UID, not %q", remedy.UIDLength, strings.Join(o.ifUID, ","))
	}
}

var errOneNamespace = errors.New("--restart takes the PVCs of one namespace: run it once for each")

// Answer implements query.Command.
func (o *undeleteCommand) Answer(ctx context.Context) (query.Answer, error) {
	o.AdoptProcess()
	ignoreClosedPipe()
	// The dry run of a deletion is marked in its body, so a read-only client would reject it.
	mayWrite := o.dryRun == dryRunNone || (o.request.restart && o.dryRun == dryRunServer)
	c, err := connect(ctx, o.Options, mayWrite)
	if err != nil {
		return nil, err
	}
	// One wrong name must not keep the other volumes from being rescued.
	requests, scope, wrongNames := o.resolve(ctx, c)
	if o.request.restart {
		return o.answerRestart(ctx, c, requests, scope, wrongNames)
	}
	if len(requests) == 0 && !o.request.all {
		return nil, wrongNames
	}
	s, err := read(ctx, c, o.Options, scope)
	if err != nil {
		return nil, withAdministrator(err)
	}
	if o.request.all {
		requests = s.requestsForAll(o.request)
	}
	u := o.newUndeleter(s, c)
	if len(requests) == 0 {
		return u.nothingForAll(o.request)
	}
	report := u.run(ctx, requests, adviser{request: o.request, incomplete: wrongNames != nil})
	return report, errors.Join(wrongNames, report.err())
}

// nothingForAll is the answer if --all finds no claim to rescue.
func (u *undeleter) nothingForAll(r request) (query.Answer, error) {
	report := u.newReport(r, []*result{})
	report.Notes = u.volumeNotes(u.namespace)
	err := fmt.Errorf("no volume of a deleted PVC is left in namespace %s", u.namespace)
	switch skipped := u.volumes((*volume).lacksClaim); {
	case len(skipped) > 0:
		err = fmt.Errorf("--all skips the volumes in namespace %s, such as pv/%s, because a migration to CSI may have left them behind. "+
			"To get one back, name it instead of --all", u.namespace, skipped[0].pv.Name)
	case len(report.Notes) == 0:
		err = fmt.Errorf("%w. If a deleted PVC did not get its volume back, %s", err, u.noVolumeLeft())
	}
	if len(report.Unclaimed) == 0 && len(report.Notes) == 0 {
		return nil, err
	}
	return report, err
}

// answerRestart is Answer for --restart. It takes the results of resolve.
func (o *undeleteCommand) answerRestart(ctx context.Context, c *connection, found []request, scope string, wrongNames error) (query.Answer, error) {
	if len(o.ifUID) > 0 && apierrors.IsNotFound(wrongNames) { // On another cluster, a missing volume doesn't mean that data is gone.
		wrongNames = errOtherUID
	}
	switch {
	case scope == "" && len(found) > 0:
		return nil, errOneNamespace
	case scope == "":
		return nil, wrongNames
	}
	s, err := read(ctx, c, o.Options, scope)
	if err != nil {
		return nil, withAdministrator(err)
	}
	// The wrong names stay among the requests, where they are refused, so that no pod restarts without one of its volumes.
	for i := range o.requests {
		o.requests[i].Namespace = scope
	}
	// From here on, ending without a word could leave the application down.
	ctx, stop := untilInterrupted(ctx)
	defer stop()
	report := o.runRestart(ctx, o.newUndeleter(s, c))
	return report, report.err()
}

// resolve returns the requests whose namespace is found. scope is that namespace, or "" if there are several.
func (o *undeleteCommand) resolve(ctx context.Context, c *connection) (requests []request, scope string, errs error) {
	scope = o.request.Namespace
	for _, r := range o.requests {
		var err error
		if r.Namespace, err = o.findNamespace(ctx, c, r.Object); err != nil {
			errs = errors.Join(errs, err)
			continue
		}
		requests, scope = append(requests, r), r.Namespace
	}
	if slices.ContainsFunc(requests, func(r request) bool { return r.Namespace != scope }) {
		scope = metav1.NamespaceAll
	}
	return requests, scope, errs
}

// findNamespace returns the namespace of the deleted claim.
func (o *undeleteCommand) findNamespace(ctx context.Context, c *connection, named query.Object) (string, error) {
	if named.PV == "" {
		return namespaceOrDefault(ctx, o.Options, named.Namespace)
	}
	pv, err := c.CoreV1().PersistentVolumes().Get(ctx, named.PV, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return "", fmt.Errorf("%w. %s", err, ifRecreatedEarlier)
	} else if err != nil {
		return "", withAdministrator(err)
	}
	claim := guard.ClaimOf(pv)
	switch {
	case hasLostClaimRef(pv):
		return "", fmt.Errorf("PersistentVolume %s has no claimRef, so any new PVC of its class can get its data, which might be another tenant's. "+
			"If you are sure whose it is, fill in the capitalized words, and first run: %s", pv.Name, claimRefPatch(pv.Name, o.request.Namespace, ""))
	case claim.Namespace == "" || claim.Name == "":
		return "", fmt.Errorf("PersistentVolume %s does not refer to a PVC, so there is no deletion to undo", pv.Name)
	case o.request.Namespace != "" && o.request.Namespace != claim.Namespace:
		return "", fmt.Errorf("PersistentVolume %s belongs to namespace %q, not %q, and undelete does not move volumes between namespaces", pv.Name, claim.Namespace, o.request.Namespace)
	}
	return claim.Namespace, nil
}

// requestsForAll returns a request for each name that has a volume to undelete or has had one, the most urgent first.
func (s *snapshot) requestsForAll(r request) (all []request) {
	seen := sets.New[string]()
	isWanted := func(v *volume) bool {
		return (v.lacksClaim() && !s.isPassedOver(v, r)) || v.receipt().From == v.claim.Name
	}
	for _, e := range s.entries(s.volumes(isWanted)) {
		if !seen.Has(e.Claim) {
			seen.Insert(e.Claim)
			r.Claim = e.Claim
			all = append(all, r)
		}
	}
	return all
}
