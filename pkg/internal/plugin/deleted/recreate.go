package deleted

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
)

const (
	// swapPatience is how long the command tries to create a PersistentVolume that it may have removed, whatever --wait says.
	swapPatience = time.Minute
	// swapAttempt limits one attempt, so that a request that hangs does not use up that time.
	swapAttempt = 10 * time.Second
)

var (
	// errNotRecreated means that the PersistentVolume is still Terminating, and errLeftMissing that it may be gone.
	errNotRecreated = errors.New("the PersistentVolume is being deleted too, and was not recreated")
	errLeftMissing  = errors.New("the PersistentVolume may be missing, because it could not be created again")
	errOldOneStays  = errors.New("the old PersistentVolume keeps changing")
	// errNameTaken means that the old PersistentVolume is gone, and that another one is in the way.
	errNameTaken = errors.New("another PersistentVolume has taken the name of the deleted one")
)

// protect sets Retain on all endangered volumes of the requests, and then recreates their Terminating PersistentVolumes.
// It returns, by request, why one of those is not saved.
func (u *undeleter) protect(ctx context.Context, requests []request, conflicts map[request]error) map[request]error {
	// Such a PersistentVolume can disappear at any moment, so this copy outlives the snapshot in which it was seen.
	vanishing, requestOf := map[string]*volume{}, map[string]request{}
	remember := func(r request) {
		for _, v := range slices.DeleteFunc(filter(u.related(r), r.recreates), (*volume).mustStayUnchanged) {
			vanishing[v.pv.Name], requestOf[v.pv.Name] = v, r
		}
	}
	for _, r := range requests {
		remember(r)
	}
	for _, r := range requests {
		_ = u.retry(ctx, func() error { // attempt tries again, and reports the error.
			remember(r)
			return u.retain(ctx, r)
		})
	}
	failures := map[request]error{}
	for _, name := range slices.Sorted(maps.Keys(vanishing)) {
		v := vanishing[name]
		r := requestOf[name]
		isRefusedRepair := r.repairs(v) && conflicts[r] != nil
		if guard.Retains(v.pv) && failures[r] == nil && !isRefusedRepair {
			failures[r] = u.recreate(ctx, v, r)
		}
	}
	if len(vanishing) == 0 || u.dryRun != dryRunNone {
		return failures
	}

	if err := u.readAgain(ctx); err != nil {
		for _, r := range requestOf {
			failures[r] = cmp.Or(failures[r], fmt.Errorf("%w. Run the command again", err))
		}
	}
	return failures
}

// recreate replaces the Terminating PersistentVolume with one of the same name. Under another name, the old one would stay
// Terminating, and a later deletion would leak the volume.
func (u *undeleter) recreate(ctx context.Context, v *volume, r request) error {
	v.pv = withPendingExpansion(v.pv, v.boundTo)
	if u.dryRun == dryRunNone {
		u.printManifest(v.pv)
	}
	err := u.checkRecreatable(v, r)
	if u.leftMissing && r.PV != "" {
		err = errors.New("another one could not be created again")
	}
	if err == nil && u.dryRun != dryRunClient {
		// The name is checked last, so AlreadyExists means that all else has passed.
		if err = u.createVolume(ctx, v.pv, dryRunServer); apierrors.IsAlreadyExists(err) {
			err = nil
		} else if err != nil {
			err = fmt.Errorf("a dry run of its creation failed: %w", withAdministrator(err))
		}
	}
	switch {
	case err != nil:
		return fmt.Errorf("%w: %w", errNotRecreated, err)
	case u.dryRun != dryRunNone: // The rest of the dry run describes what follows a real one.
		v.pv = v.pv.DeepCopy()
		v.pv.DeletionTimestamp = nil
		v.pv.Annotations = successorOf(v.pv).Annotations
	default:
		release := u.holdSignals(ctx)
		defer release()
		if err := u.swap(ctx, v); err != nil {
			u.progress(fmt.Sprintf("pv/%s: %v", v.pv.Name, err)) // A signal that was held back ends the command before its report.
			return err
		}
		u.progress("pv/" + v.pv.Name + " recreated")
	}
	u.recreated.Insert(v.pv.Name)
	return nil
}

// printManifest prints the way back after a kill. It is stored nowhere, because a tenant could forge a copy on the PVC.
func (u *undeleter) printManifest(old *corev1.PersistentVolume) {
	manifest, _ := json.Marshal(successorOf(old)) // It came from the API server.
	u.progress("pv/" + old.Name + " is Terminating. If it is ever missing, save the next line, and pass it to " + remedy.CreateVolume() + ".")
	u.progress(string(manifest))
}

// swap removes the finalizers of the PersistentVolume, and creates its successor. Nothing ends it early, because the
// PersistentVolume is missing between those two writes.
func (u *undeleter) swap(ctx context.Context, v *volume) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), swapPatience)
	defer cancel()
	s := swapping{undeleter: u, old: v.pv, boundTo: v.boundTo}
	for round := 0; ; round++ {
		err := s.attempt(ctx)
		if err == nil {
			s.restoreManagers(ctx)
			return nil
		}
		if errors.Is(err, errNotRecreated) || errors.Is(err, errNameTaken) {
			return err
		}
		if pause(ctx, round); ctx.Err() != nil {
			u.leftMissing = true
			return fmt.Errorf("%w: %w. If it is, create it from the printed manifest", errLeftMissing, err)
		}
	}
}

// swapping is the progress of swap.
type swapping struct {
	undeleter *undeleter
	// old is the latest version that has been checked.
	old *corev1.PersistentVolume
	// boundTo is nil unless this is a repair.
	boundTo *corev1.PersistentVolumeClaim
	// mayBeGone reports that a removal of the finalizers may have arrived.
	mayBeGone bool
}

func (s *swapping) attempt(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, swapAttempt)
	defer cancel()
	u := s.undeleter
	patch := fmt.Appendf(nil, `{"metadata":{"resourceVersion":%q,"finalizers":null}}`, s.old.ResourceVersion)
	_, err := u.client.CoreV1().PersistentVolumes().Patch(ctx, s.old.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	if isLasting(err) && !s.mayBeGone {
		return fmt.Errorf("%w: its finalizers could not be removed: %w", errNotRecreated, withAdministrator(err))
	}
	// After any response but a conflict, the old one may be gone, and the create finds that out.
	if !apierrors.IsConflict(err) {
		s.mayBeGone = true
		if err := u.createVolume(ctx, s.old, dryRunNone); !apierrors.IsAlreadyExists(err) {
			return err
		}
	}
	live, err := readPV(ctx, u.client, s.old.Name)
	switch {
	case err != nil:
		return err
	case live == nil:
		return errOldOneStays
	case live.UID != s.old.UID:
		return s.adopt(ctx, live)
	}
	if err := checkRemovable(live); err != nil {
		return fmt.Errorf("%w: %w", errNotRecreated, err)
	}
	s.old = withPendingExpansion(live, s.boundTo)
	return errOldOneStays
}

// restoreManagers gives the successor the managedFields of the old PersistentVolume. The data is
// safe without them, so a failure is only reported.
func (s *swapping) restoreManagers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, swapAttempt)
	defer cancel()
	u := s.undeleter
	for round := 0; ; round++ { // The binder writes the new PersistentVolume at the same time.
		live, err := readPV(ctx, u.client, s.old.Name)
		if live != nil && lacksManagers(live, s.old.ManagedFields) {
			patch := managersPatch(live, s.old.ManagedFields)
			_, err = u.client.CoreV1().PersistentVolumes().Patch(ctx, live.Name, types.MergePatchType, patch, metav1.PatchOptions{})
		}
		if err == nil {
			return
		}
		if pause(ctx, round); isLasting(err) || ctx.Err() != nil {
			u.progress(fmt.Sprintf("pv/%s did not get its managedFields back, so a server-side apply may conflict: %v", s.old.Name, err))
			return
		}
	}
}

// adopt makes a successor of the PersistentVolume that has taken the name. That may come from
// another run, or from an attempt whose response was lost. But it may also come from a GitOps tool,
// or from local-static-provisioner, which would wipe the disk when the pod stops.
func (s *swapping) adopt(ctx context.Context, newcomer *corev1.PersistentVolume) error {
	if !isSameVolume(s.old, newcomer) {
		return fmt.Errorf("%w, and refers to a different volume", errNameTaken)
	}

	if s.boundTo != nil && guard.ClaimOf(newcomer) == keyOf(s.boundTo) && newcomer.Spec.ClaimRef.UID == "" {
		newcomer.Spec.ClaimRef = nil // It gets the old claimRef, because without the UID the PVC would stay Lost.
	}
	if patch := adoptionPatch(s.old, newcomer); patch != nil {
		pvs := s.undeleter.client.CoreV1().PersistentVolumes()
		stored, err := pvs.Patch(ctx, newcomer.Name, types.MergePatchType, patch, metav1.PatchOptions{})
		switch {
		case isLasting(err):
			return fmt.Errorf("%w, and could not be protected: %w", errNameTaken, err)
		case err != nil:
			return err
		case !guard.Retains(stored):
			return fmt.Errorf("%w, and could not be protected: %s", errNameTaken, revertedCause(stored))
		}
	}

	if claim := guard.ClaimOf(newcomer); newcomer.Spec.ClaimRef != nil && claim != guard.ClaimOf(s.old) {
		return fmt.Errorf("%w. It has Retain, but belongs to PVC %s, whose pods can read and overwrite the data", errNameTaken, claim)
	}
	return nil
}

func (u *undeleter) createVolume(ctx context.Context, old *corev1.PersistentVolume, d dryRun) error {
	options := metav1.CreateOptions{FieldManager: fieldManager, DryRun: d.option()}
	_, err := u.client.CoreV1().PersistentVolumes().Create(ctx, successorOf(old), options)
	return err
}
