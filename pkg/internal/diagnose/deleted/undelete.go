package deleted

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

const undeleteHelp = `csi-provisioner undelete stops the deletion of a volume whose claim is gone. It reserves the volume for
the next claim of its old name and namespace, or binds it to such a claim that asks for it.

Usage: csi-provisioner undelete [flags] CLAIM -n NAMESPACE    the only volume that is left of a claim
       csi-provisioner undelete [flags] pv/VOLUME             one of the volumes that "deleted" lists
       csi-provisioner undelete [flags] --all -n NAMESPACE    those of all deleted claims of a namespace

It deletes nothing, and can be repeated. Exit code: 0 if each volume has Retain or was reserved during
its delete delay, 1 if one is refused or its data may be gone, 2 for a wrong command line.`

// undeleteCommand has the flags of the command undelete.
type undeleteCommand struct {
	query.Base
	request
	all, dryRun bool
}

// NewUndeleteCommand returns the command undelete of csi-provisioner.
func NewUndeleteCommand(o *options.Options) query.Command {
	c := &undeleteCommand{Base: query.NewBase(o, 5*time.Minute, "undelete", "Bring the volume of a deleted claim back", undeleteHelp)}
	c.Own.StringVarP(&c.Namespace, "namespace", "n", "", "The `namespace` of the deleted claim. Empty means that of the kubeconfig's context.")
	c.Own.BoolVar(&c.all, "all", false, "Undelete all deleted claims of --namespace.")
	c.Own.StringVar(&c.asClaim, "as-claim", "", "Create a claim of this `name` for the volume, in its old namespace.")
	c.Own.BoolVar(&c.trustNamespace, "trust-namespace", false,
		"Go on if the namespace is missing or younger than the volume. Whoever has a namespace of that name can then get the data.")
	c.Own.BoolVar(&c.dryRun, "dry-run", false, "Change nothing. The API server still checks the writes.")
	c.AddShared()
	c.Completions = map[string]query.Completion{query.Arguments: c.completeArgument, "namespace": completion(o, namespaceOf)}
	return c
}

// ValidateArgs implements query.Command.
func (o *undeleteCommand) ValidateArgs(f *options.Findings) {
	switch {
	case o.all && (len(o.Args) > 0 || o.asClaim != ""):
		f.Errorf("--all takes neither a name nor --as-claim")
	case o.all && o.Namespace == "":
		f.Errorf("--all needs --namespace")
	case o.all:
	case len(o.Args) != 1:
		f.Errorf(`name one claim, or one PersistentVolume as pv/NAME, or give --all; "deleted -A" lists them`)
	default:
		object, err := query.ParseObject(o.Args[0], o.Namespace)
		if err != nil {
			f.Errs = append(f.Errs, err)
		}
		o.Object = object
	}
	if problems := validation.IsDNS1123Subdomain(o.asClaim); o.Own.Changed("as-claim") && len(problems) > 0 {
		f.Errorf("--as-claim: %q is no name for a claim: %s", o.asClaim, strings.Join(problems, "; "))
	}
	o.RefuseStrayBool(f, "trust-namespace")
	o.RefuseStrayBool(f, "all")
	f.Namespace("namespace", o.Namespace)
	o.ValidateSidecar(f)
}

// Answer implements query.Command.
func (o *undeleteCommand) Answer(ctx context.Context) (query.Answer, error) {
	report := undeleteReport{Version: query.ReportVersion, DryRun: o.dryRun, Results: []result{}}
	u := &undeleter{program: o.Program, sameCluster: o.SameCluster()}
	if o.dryRun {
		u.dryRun = []string{metav1.DryRunAll}
	}
	o.AdoptProcess()
	var err error
	u.client, err = connect(ctx, o.Options, !o.dryRun)
	if err != nil {
		return nil, err
	}
	o.Namespace, err = o.findNamespace(ctx, u.client)
	if err != nil {
		return nil, err
	}
	if err := u.refresh(ctx, o.Options, o.Namespace); err != nil {
		return nil, err
	}
	requests := []request{o.request}
	if o.all {
		requests = u.requestsForAll(o.request)
	}
	if len(requests) == 0 {
		return nil, fmt.Errorf(`no volume of a deleted claim is left in namespace %s; "deleted -A" lists all that are`, o.Namespace)
	}
	for _, r := range requests {
		done, err := u.undelete(ctx, r)
		if o.all && errors.Is(err, errBound) { // The claim is back, which is all that was asked for.
			done.Outcome = outcomeSkipped
		}
		report.add(done, err)
	}
	return report, report.err()
}

// findNamespace returns the namespace of the deleted claim.
func (o *undeleteCommand) findNamespace(ctx context.Context, c *connection) (string, error) {
	if o.PV == "" {
		return namespaceOrDefault(ctx, o.Options, o.Namespace)
	}
	pv, err := c.CoreV1().PersistentVolumes().Get(ctx, o.PV, metav1.GetOptions{})
	if err != nil {
		return "", withRole(err)
	}
	claim := guard.ClaimOf(pv)
	switch {
	case claim.Namespace == "" || claim.Name == "":
		return "", fmt.Errorf("PersistentVolume %s names no claim, so there is no deletion to undo", o.PV)
	case o.Namespace != "" && o.Namespace != claim.Namespace:
		return "", fmt.Errorf("PersistentVolume %s is of namespace %q, not %q, and undelete moves no volume to another", o.PV, claim.Namespace, o.Namespace)
	}
	return claim.Namespace, nil
}

// requestsForAll returns a request for each name that has a volume to undelete or has had one, the most urgent first.
func (s *snapshot) requestsForAll(r request) (all []request) {
	seen := sets.New[string]()
	for _, e := range s.entries(s.volumes(func(v *volume) bool { return v.lacksClaim() || v.receipt().From == v.claim.Name })) {
		if !seen.Has(e.Claim) {
			seen.Insert(e.Claim)
			r.Claim = e.Claim
			all = append(all, r)
		}
	}
	return all
}
