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

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// A deletion can't be withdrawn, so undelete replaces a Terminating PV with a new PV for the same
// volume. This file prepares and performs that replacement, and successor.go builds the new PV.

const (
	// swapTimeout is how long the command tries to create a PV that it may have removed, whatever
	// --wait says.
	swapTimeout = time.Minute
	// swapAttemptTimeout limits one attempt, so that a request that hangs doesn't use up swapTimeout.
	swapAttemptTimeout = 10 * time.Second
)

var (
	// errNotRecreated means that the PV is still Terminating.
	errNotRecreated = errors.New("the PersistentVolume is being deleted too, and was not recreated")
	// errLeftMissing means that the old PV may be gone, and that the new one wasn't created.
	errLeftMissing = errors.New("the PersistentVolume may be missing, because it could not be created again")
	// errOldPVChanged means that another attempt is needed. The user sees its text only if all
	// attempts fail.
	errOldPVChanged = errors.New("the old PersistentVolume keeps changing")
	// errNameTaken means that the old PV is gone, and that another PV is in the way.
	errNameTaken = errors.New("another PersistentVolume has taken the name of the deleted one")
)

// recreate replaces the Terminating PV with a PV of the same name. With another name, the old PV
// would stay Terminating, and a later deletion would leak the volume. It sets v.pv to the PV that
// is to be copied or, in a dry run, to the PV as it would be afterwards.
func (u *undeleter) recreate(ctx context.Context, v *volume, r request) error {
	if v.lacksClaim() {
		// The new PV is released anew, so the reasons for a doubt will look outdated.
		u.keepDoubt(ctx, v, u.doubtAbout(v))
	}
	v.pv = withPendingExpansion(v.pv, v.boundClaim)
	if u.dryRun == dryRunNone {
		u.printManifest(v.pv)
	}
	if err := u.checkBeforeSwap(ctx, v, r); err != nil {
		return fmt.Errorf("%w: %w", errNotRecreated, err)
	}

	if u.dryRun != dryRunNone {
		// The rest of the dry run goes on as if the PV had been recreated.
		v.pv = v.pv.DeepCopy()
		v.pv.DeletionTimestamp = nil
		v.pv.Annotations = successorOf(v.pv).Annotations
		u.recreated.Insert(v.pv.Name)
		return nil
	}

	// Ctrl-C is held back until the swap ends. It then ends the command before its report, so the
	// outcome is printed here.
	release := u.holdSignals(ctx)
	defer release()
	if err := u.swap(ctx, v); err != nil {
		u.progress(fmt.Sprintf("pv/%s: %v", v.pv.Name, err))
		return err
	}
	u.progress("pv/" + v.pv.Name + " recreated")
	u.recreated.Insert(v.pv.Name)
	return nil
}

// printManifest prints the new PV, so that the user can create it if the command is killed. The
// manifest is stored nowhere, because a tenant could forge a copy on the claim.
func (u *undeleter) printManifest(old *corev1.PersistentVolume) {
	// This can't fail, because the PV came from the API server.
	manifest, _ := json.Marshal(successorOf(old))
	u.progress("pv/" + old.Name + " is Terminating. If it is ever missing, save the next line as " + old.Name + ".json, and use: " +
		u.page.Command(query.CommandLineOf(remedy.CreateVolume(old.Name))))
	u.progress(string(manifest))
}

// checkBeforeSwap returns an error if the old PV must not be removed, or if the new PV probably
// couldn't be created.
func (u *undeleter) checkBeforeSwap(ctx context.Context, v *volume, r request) error {
	// Whatever has left one PV missing would probably do the same to the next, so no other PV that
	// was named as pv/NAME is removed.
	if u.hasLeftPVMissing && r.PV != "" {
		return errors.New("another one could not be created again")
	}
	if err := u.checkRecreatable(v, r); err != nil {
		return err
	}
	if u.dryRun == dryRunClient {
		return nil
	}

	// The API server checks the name last, so AlreadyExists means that all other checks have passed.
	err := u.createSuccessor(ctx, v.pv, dryRunServer)
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("a dry run of its creation failed: %w", withAdministratorHint(err))
	}
	return nil
}

// createSuccessor creates the PV that takes the place of the old one.
func (u *undeleter) createSuccessor(ctx context.Context, old *corev1.PersistentVolume, mode dryRun) error {
	opts := metav1.CreateOptions{FieldManager: fieldManager, DryRun: mode.option()}
	_, err := u.client.CoreV1().PersistentVolumes().Create(ctx, successorOf(old), opts)
	return err
}

// swap removes the finalizers of the PV, and creates its successor. It ignores the cancellation of
// ctx, because the PV is missing between those two writes.
func (u *undeleter) swap(ctx context.Context, v *volume) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), swapTimeout)
	defer cancel()

	s := pvSwap{undeleter: u, old: v.pv, boundClaim: v.boundClaim}
	for round := 0; ; round++ {
		err := s.attempt(ctx)
		if err == nil {
			s.restoreManagers(ctx)
			return nil
		}
		if errors.Is(err, errNotRecreated) || errors.Is(err, errNameTaken) {
			return err
		}

		pause(ctx, round)
		if ctx.Err() != nil {
			u.hasLeftPVMissing = true
			return fmt.Errorf("%w: %w. If it is, create it from the printed manifest", errLeftMissing, err)
		}
	}
}

// pvSwap is the state that the attempts of one swap share.
type pvSwap struct {
	undeleter *undeleter
	// old is the latest version of the Terminating PV that has passed checkRemovable.
	old *corev1.PersistentVolume
	// boundClaim is nil unless the PV is recreated under a claim that wasn't deleted.
	boundClaim *corev1.PersistentVolumeClaim
	// mayBeGone reports that a request to remove the finalizers may have taken effect.
	mayBeGone bool
}

// attempt tries the swap once. Errors other than errNotRecreated and errNameTaken are worth a retry.
func (s *pvSwap) attempt(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, swapAttemptTimeout)
	defer cancel()

	patch := fmt.Appendf(nil, `{"metadata":{"resourceVersion":%q,"finalizers":null}}`, s.old.ResourceVersion)
	_, err := s.undeleter.patchPV(ctx, s.old.Name, patch)
	if isPermanent(err) && !s.mayBeGone {
		return fmt.Errorf("%w: its finalizers could not be removed: %w", errNotRecreated, withAdministratorHint(err))
	}
	if apierrors.IsConflict(err) {
		return s.resolveConflict(ctx)
	}

	// After any other response, even an error, the old PV may be gone. The create finds that out.
	s.mayBeGone = true
	err = s.undeleter.createSuccessor(ctx, s.old, dryRunNone)
	if apierrors.IsAlreadyExists(err) {
		return s.resolveConflict(ctx)
	}
	return err
}

// resolveConflict reads the PV that was in the way of an attempt. It adopts a new PV, and prepares
// the next attempt if the old PV is still there.
func (s *pvSwap) resolveConflict(ctx context.Context) error {
	current, err := readPV(ctx, s.undeleter.client, s.old.Name)
	switch {
	case err != nil:
		return err
	case current == nil:
		// The PV has just disappeared, so the next attempt can create the successor.
		return errOldPVChanged
	case current.UID != s.old.UID:
		return s.adopt(ctx, current)
	}

	if err := checkRemovable(current); err != nil {
		return fmt.Errorf("%w: %w", errNotRecreated, err)
	}
	s.old = withPendingExpansion(current, s.boundClaim)
	return errOldPVChanged
}

// adopt turns a new PV that has taken the name into the successor. Such a PV may come from another
// run, or from an attempt whose response was lost. But it may also come from a GitOps tool, or from
// local-static-provisioner, which would wipe the disk when the pod stops.
func (s *pvSwap) adopt(ctx context.Context, newPV *corev1.PersistentVolume) error {
	if !isSameVolume(s.old, newPV) {
		return fmt.Errorf("%w, and refers to a different volume", errNameTaken)
	}

	namesBoundClaim := s.boundClaim != nil && deleteguard.ClaimOf(newPV) == keyOf(s.boundClaim)
	if namesBoundClaim && newPV.Spec.ClaimRef.UID == "" {
		// Without the UID, the claim would stay Lost. This makes adoptionPatch write the old claimRef.
		newPV.Spec.ClaimRef = nil
	}
	if patch := adoptionPatch(s.old, newPV); patch != nil {
		stored, err := s.undeleter.patchPV(ctx, newPV.Name, patch)
		switch {
		case isPermanent(err):
			return fmt.Errorf("%w, and could not be protected: %w", errNameTaken, err)
		case err != nil:
			return err
		case !deleteguard.Retains(stored):
			return fmt.Errorf("%w, and could not be protected: %s", errNameTaken, revertedCause(stored))
		}
	}

	// This comes after the patch, because the data needs Retain whoever has the PV.
	if claim := deleteguard.ClaimOf(newPV); newPV.Spec.ClaimRef != nil && claim != deleteguard.ClaimOf(s.old) {
		return fmt.Errorf("%w. It has Retain, but belongs to PVC %s, whose pods can read and overwrite the data",
			errNameTaken, claim)
	}
	return nil
}

// restoreManagers gives the successor the managedFields of the old PV. The data is safe without
// them, so a failure is only reported.
func (s *pvSwap) restoreManagers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, swapAttemptTimeout)
	defer cancel()

	// The patch can conflict, because kube-controller-manager writes the new PV at the same time.
	u := s.undeleter
	for round := 0; ; round++ {
		current, err := readPV(ctx, u.client, s.old.Name)
		if current != nil && lacksManagers(current, s.old.ManagedFields) {
			_, err = u.patchPV(ctx, current.Name, managersPatch(current, s.old.ManagedFields))
		}
		if err == nil {
			return
		}

		pause(ctx, round)
		if isPermanent(err) || ctx.Err() != nil {
			u.progress(fmt.Sprintf("pv/%s did not get its managedFields back, so a server-side apply may conflict: %v",
				s.old.Name, err))
			return
		}
	}
}
