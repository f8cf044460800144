package deleted

import (
	"context"
	"errors"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// This file runs the command undelete: it finds the claims of the arguments, reads a cluster state, and
// starts either a plain undelete or a restart.

// Answer implements query.Command.
func (o *undeleteCommand) Answer(ctx context.Context) (query.Answer, error) {
	o.AdoptProcess()
	ignoreClosedPipe()
	c, err := connect(ctx, o.Options, o.neededAccess())
	if err != nil {
		return nil, err
	}

	// One wrong name must not keep the other volumes from being rescued.
	requests, claims, wrongNames := o.resolveClaims(ctx, c)
	if o.flags.restart {
		return o.answerRestart(ctx, c, requests, wrongNames)
	}
	if len(requests) == 0 && !o.flags.all {
		return nil, wrongNames
	}

	u := o.newUndeleter(&clusterState{callerOptions: o.Options, namespace: o.commonNamespace(requests)}, c)
	if o.dryRun == dryRunNone {
		u.retainEarly(ctx, selectClaims(o.flags, claims))
	}
	if err := u.readAgain(ctx); err != nil {
		return nil, u.withRetainedVolumes(withAdministratorHint(err))
	}

	if o.flags.all {
		requests = u.requestsForAll(o.flags)
	}
	if len(requests) == 0 {
		return u.answerNothingFound(o.flags)
	}
	report := u.run(ctx, requests, adviser{request: o.flags, hasUnresolved: wrongNames != nil})
	return report, errors.Join(wrongNames, report.err())
}

// neededAccess returns readOnly for a dry run where that is possible.
func (o *undeleteCommand) neededAccess() access {
	// The dry run of a delete request is marked in its body, so a read-only client would reject it.
	sendsDryRunDeletes := o.flags.restart && o.dryRun == dryRunServer
	if o.dryRun == dryRunNone || sendsDryRunDeletes {
		return readWrite
	}
	return readOnly
}

// answerNothingFound is the answer if --all finds no claim to rescue. It always has an error, and
// has a report only if there are notes or unclaimed volumes to show.
func (u *undeleter) answerNothingFound(flags request) (query.Answer, error) {
	report := u.newReport(flags, []*result{})
	report.Notes = u.brokenPVNotes(u.namespace)

	err := fmt.Errorf("no volume of a deleted PVC is left in namespace %s", u.namespace)
	if skipped := u.findVolumes((*volume).lacksClaim); len(skipped) > 0 {
		err = fmt.Errorf("--all skips the volumes in namespace %s, such as pv/%s, "+
			"because a migration to CSI may have left them behind. "+
			"To get one back, name it instead of --all", u.namespace, skipped[0].pv.Name)
	} else if len(report.Notes) == 0 {
		err = fmt.Errorf("%w. If a deleted PVC did not get its volume back, %s", err, u.noVolumeText())
	}

	if len(report.Unclaimed) == 0 && len(report.Notes) == 0 {
		return nil, err
	}
	return report, err
}

// answerRestart is Answer for --restart. It takes the results of resolveClaims.
func (o *undeleteCommand) answerRestart(
	ctx context.Context, c *connection, resolved []request, wrongNames error,
) (query.Answer, error) {
	// The command may have been pasted on another cluster, where a missing PV doesn't mean that
	// data is gone.
	if len(o.ifUID) > 0 && apierrors.IsNotFound(wrongNames) {
		wrongNames = errOtherUID
	}
	namespace := o.commonNamespace(resolved)
	if namespace == "" && len(resolved) > 0 {
		return nil, errOneNamespace
	}
	if namespace == "" {
		return nil, wrongNames
	}

	s, err := read(ctx, c, o.Options, namespace)
	if err != nil {
		return nil, withAdministratorHint(err)
	}
	// The wrong names stay among the requests and are refused there, so that no pod restarts
	// without one of its volumes.
	for i := range o.requests {
		o.requests[i].Namespace = namespace
	}

	// From here on, exiting without a report could leave the application down.
	ctx, cancel := untilInterrupted(ctx)
	defer cancel()
	report := o.runRestart(ctx, o.newUndeleter(s, c))
	return report, report.err()
}

// resolveClaims returns the requests whose claim it could name, with their namespace set, and those
// claims. The error joins those of all other requests.
func (o *undeleteCommand) resolveClaims(ctx context.Context, c *connection) ([]request, []types.NamespacedName, error) {
	keys := make([]types.NamespacedName, len(o.requests))
	errs := make([]error, len(o.requests))
	c.inParallel(ctx, len(o.requests), func(i int) { keys[i], errs[i] = o.findClaim(ctx, c, o.requests[i].Object) })

	var resolved []request
	var claims []types.NamespacedName
	for i, r := range o.requests {
		if errs[i] == nil {
			r.Namespace = keys[i].Namespace
			resolved = append(resolved, r)
			claims = append(claims, keys[i])
		}
	}
	return resolved, claims, errors.Join(errs...)
}

// commonNamespace returns the namespace of all requests, or "" if they are in several. Without
// requests, it returns the value of --namespace.
func (o *undeleteCommand) commonNamespace(requests []request) string {
	if len(requests) == 0 {
		return o.flags.Namespace
	}
	for _, r := range requests {
		if r.Namespace != requests[0].Namespace {
			return metav1.NamespaceAll
		}
	}
	return requests[0].Namespace
}

// findClaim returns the namespace and name of the deleted claim that an argument refers to.
func (o *undeleteCommand) findClaim(
	ctx context.Context, c *connection, argument query.Object,
) (claim types.NamespacedName, err error) {
	if argument.PV == "" {
		namespace, err := namespaceOrDefault(ctx, o.Options, argument.Namespace)
		return types.NamespacedName{Namespace: namespace, Name: argument.Claim}, err
	}

	pv, err := c.CoreV1().PersistentVolumes().Get(ctx, argument.PV, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return claim, fmt.Errorf("%w. %s", err, ifRecreatedEarlier)
	}
	if err != nil {
		return claim, withAdministratorHint(err)
	}

	claim = deleteguard.ClaimOf(pv)
	switch {
	case hasLostClaimRef(pv):
		err = fmt.Errorf("PersistentVolume %s has no claimRef, "+
			"so any new PVC of its class can get its data, which might be another tenant's. "+
			"If you are sure whose it is, fill in the capitalized words, and first run: %s",
			pv.Name, claimRefCommand(pv.Name, o.flags.Namespace, ""))
	case claim.Namespace == "" || claim.Name == "":
		err = fmt.Errorf("PersistentVolume %s does not refer to a PVC, so there is no deletion to undo", pv.Name)
	case o.flags.Namespace != "" && o.flags.Namespace != claim.Namespace:
		err = fmt.Errorf("PersistentVolume %s belongs to namespace %q, not %q, "+
			"and undelete does not move volumes between namespaces", pv.Name, claim.Namespace, o.flags.Namespace)
	}
	return claim, err
}

// requestsForAll returns the requests that --all stands for, with the most urgent first. There is
// one for each claim name that has a volume to undelete, or whose volume was undeleted earlier.
func (s *clusterState) requestsForAll(flags request) []request {
	volumes := s.findVolumes(func(v *volume) bool {
		needsUndelete := v.lacksClaim() && !s.isMigrationLeftover(v, flags)
		wasUndeleted := v.receipt().From == v.claimKey.Name
		return needsUndelete || wasUndeleted
	})

	var requests []request
	seen := sets.New[string]()
	for _, e := range s.entries(volumes) {
		if seen.Has(e.Claim) {
			continue
		}
		seen.Insert(e.Claim)
		r := flags
		r.Claim = e.Claim
		requests = append(requests, r)
	}
	return requests
}
