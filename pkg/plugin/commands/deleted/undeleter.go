package deleted

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
)

// undeleter carries out plans, and remembers what its writes have done. Both plain undelete and
// --restart use it.
type undeleter struct {
	// clusterState is replaced whenever the cluster is read again.
	*clusterState
	client *connection
	dryRun dryRun
	// progress prints a line to stderr immediately, before the report.
	progress func(line string)
	// page adds the user's connection flags to a command in such a line.
	page *query.Page
	// holdSignals is the function holdSignals, except in tests.
	holdSignals func(context.Context) (release func())

	// retained names the PVs on which this command has set Retain.
	retained sets.Set[string]
	// recreated names the Terminating PVs that this command has recreated.
	recreated sets.Set[string]
	// hasLeftPVMissing reports that this command may have removed a PV without creating it again.
	hasLeftPVMissing bool
}

func (o *undeleteCommand) newUndeleter(s *clusterState, c *connection) *undeleter {
	s.reverted = sets.New[string]()
	s.retainedUnderClaim = sets.New[string]()
	s.doubts = map[string]string{}
	return &undeleter{
		clusterState: s,
		client:       c,
		dryRun:       o.dryRun,
		progress:     func(line string) { fmt.Fprintln(o.Stderr, query.Visible(line)) },
		page:         o.NewPage(),
		holdSignals:  holdSignals,
		retained:     sets.New[string](),
		recreated:    sets.New[string](),
	}
}

// readAgain replaces the cluster state with a complete new one. After an error, the old cluster state stays.
func (u *undeleter) readAgain(ctx context.Context) error {
	s, err := read(ctx, u.client, u.callerOptions, u.namespace)
	if err != nil {
		return err
	}
	s.reverted = u.reverted
	s.retainedUnderClaim = u.retainedUnderClaim
	s.doubts = u.doubts
	u.clusterState = s
	return nil
}

// retryOnConflict calls attempt. If that fails because a PV has changed since it was read,
// retryOnConflict reads a new cluster state and repeats the call.
func (u *undeleter) retryOnConflict(ctx context.Context, attempt func() error) error {
	const maxAttempts = 5
	for n := 1; ; n++ {
		err := attempt()
		if !apierrors.IsConflict(err) || n == maxAttempts {
			return err
		}
		if err := u.readAgain(ctx); err != nil {
			return err
		}
	}
}

// write patches the PV, and returns its new version. With --dry-run=client, it sends nothing and
// returns the PV unchanged. Its errors tell the user what to do.
func (u *undeleter) write(
	ctx context.Context, pv *corev1.PersistentVolume, patch mergePatch,
) (*corev1.PersistentVolume, error) {
	body, err := json.Marshal(patch)
	if err == nil && u.dryRun != dryRunClient {
		pv, err = u.patchPVAs(ctx, patch.manager, pv.Name, body)
	}

	switch {
	case err == nil:
		return pv, nil
	case apierrors.IsNotFound(err):
		return nil, errors.New("the PersistentVolume has just been deleted. " + ifRecreatedEarlier)
	case apierrors.IsForbidden(err):
		return nil, withAdministratorHint(err)
	}
	return nil, fmt.Errorf("%w. The volume may still be deleted: run the command again", err)
}

// patchPV sends a JSON merge patch, and returns the API server's response as it is.
func (u *undeleter) patchPV(ctx context.Context, name string, patch []byte) (*corev1.PersistentVolume, error) {
	return u.patchPVAs(ctx, "", name, patch)
}

// patchPVAs is like patchPV with the given field manager, or with the default one for "".
func (u *undeleter) patchPVAs(ctx context.Context, manager, name string, patch []byte) (*corev1.PersistentVolume, error) {
	opts := metav1.PatchOptions{FieldManager: manager, DryRun: u.dryRun.option()}
	return u.client.CoreV1().PersistentVolumes().Patch(ctx, name, types.MergePatchType, patch, opts)
}

// isOutdated reports whether a write has failed because somebody else, such as a second run,
// changed the object first.
func isOutdated(err error) bool {
	return apierrors.IsConflict(err) || apierrors.IsNotFound(err) || apierrors.IsAlreadyExists(err)
}

// isPermanent reports whether it is pointless to send the request again. All other errors are
// retried, because giving up could leave the application down.
func isPermanent(err error) bool {
	isRejected := apierr.Refused(err) || apierr.Denied(err)
	return isRejected && !isOutdated(err)
}

// retryBriefly repeats a request for about a second, until it succeeds or fails permanently. It is for
// requests whose failure would leave a lasting doubt about intact data.
func retryBriefly(ctx context.Context, send func() error) error {
	const maxAttempts = 6
	for n := 1; ; n++ {
		err := send()
		if err == nil || isPermanent(err) || n == maxAttempts {
			return err
		}
		pause(ctx, n)
	}
}

// pause waits longer with each round that has brought no progress, up to a second.
func pause(ctx context.Context, idleRounds int) {
	select {
	case <-ctx.Done():
	case <-time.After(min(time.Duration(idleRounds)*50*time.Millisecond, time.Second)):
	}
}
