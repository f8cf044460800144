package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/retry"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

const (
	verbPatch  = "patch"
	verbUpdate = "update"
	verbGet    = "get"
)

// PVFinalizers changes the finalizers of PersistentVolumes with the verb patch, or with update if
// RBAC doesn't grant patch. The ClusterRoles of external-provisioner before v5.0 grant neither, and
// some clusters still have them. It is safe for concurrent use.
type PVFinalizers struct {
	access *Access

	mu           sync.Mutex
	loggedMethod finalizerMethod
}

// finalizerMethod is how finalizers of PersistentVolumes can be changed.
type finalizerMethod int

const (
	byPatch finalizerMethod = iota // This is assumed until a review denies patch.
	byUpdate
	notAtAll
)

// PVResource is the resource whose Access NewPVFinalizers needs.
func PVResource() schema.GroupResource { return corev1.Resource("persistentvolumes") }

// NewPVFinalizers returns a PVFinalizers. access must have been created for PVResource.
func NewPVFinalizers(access *Access) *PVFinalizers { return &PVFinalizers{access: access} }

// Run asks the API server again about the refused verbs once a minute, until ctx ends. It calls
// reviewed after each round.
func (f *PVFinalizers) Run(ctx context.Context, reviewed func()) {
	_ = wait.PollUntilContextCancel(ctx, accessInterval, false, func(ctx context.Context) (bool, error) {
		f.access.AskAgain(ctx)
		f.logMethodChange(ctx)
		reviewed()
		return false, nil
	})
}

// Ask asks the API server whether finalizers can be changed. Each access review may take five seconds.
func (f *PVFinalizers) Ask(ctx context.Context) {
	f.access.Ask(ctx, verbPatch)
	f.askAboutUpdate(ctx)
}

// askAboutUpdate reviews the verbs get and update if patch is denied, and logs a change of method.
func (f *PVFinalizers) askAboutUpdate(ctx context.Context) {
	if f.access.Denied(verbPatch) {
		f.access.Ask(ctx, verbUpdate, verbGet)
	}
	f.logMethodChange(ctx)
}

// Denied reports whether reviews have confirmed that this service account cannot change finalizers.
func (f *PVFinalizers) Denied() bool { return f.method() == notAtAll }

// Refusal returns an error if Write would send no request, because the verbs that it needs are refused.
func (f *PVFinalizers) Refusal() error {
	refused := f.access.Refusal(verbPatch)
	if refused == nil || (f.access.Refusal(verbUpdate) == nil && f.access.Refusal(verbGet) == nil) {
		return nil // Write can use either patch, or get and update.
	}
	return refused
}

// Write applies p like PatchPVFinalizer. It returns ErrNotGranted if the required verbs are refused.
func (f *PVFinalizers) Write(ctx context.Context, client kubernetes.Interface, p FinalizerPatch) error {
	if f.access.Refusal(verbPatch) == nil {
		err := PatchPVFinalizer(ctx, client, p)
		// After a 403, Observe sends an access review, unless there is a recent one. If the review
		// grants patch, the 403 has another cause, such as a webhook, and is returned as it is.
		if !apierrors.IsForbidden(err) || f.access.Observe(ctx, verbPatch, err) == nil {
			return err
		}
		f.askAboutUpdate(ctx)
	}

	// The verb patch is refused, so fall back to get and update.
	if refused := f.Refusal(); refused != nil {
		return fmt.Errorf("change PersistentVolume %q: %w", p.PV, refused)
	}

	verb, err := updatePVFinalizer(ctx, client, p)
	if apierrors.IsForbidden(err) && f.access.Observe(ctx, verb, err) != nil {
		f.logMethodChange(ctx)
		err = f.Refusal()
	}
	if err != nil {
		return fmt.Errorf("change PersistentVolume %q: %w", p.PV, err)
	}
	return nil
}

// updatePVFinalizer applies p with GET and UPDATE, and returns the verb of the last request.
func updatePVFinalizer(ctx context.Context, client kubernetes.Interface, p FinalizerPatch) (verb string, err error) {
	verb = verbGet
	var outdated bool
	written, err := update(ctx, managedPVs{client.CoreV1().PersistentVolumes(), p.fieldManager()}, p.PV, p.UID,
		func(live *corev1.PersistentVolume) (changed bool) {
			verb = verbUpdate // The GET has succeeded.
			if outdated = p.ResourceVersion != "" && live.ResourceVersion != p.ResourceVersion; outdated {
				return false
			}
			return p.apply(live)
		})

	switch {
	case errors.Is(err, ErrGone) && p.Remove:
		return verb, nil // The finalizer has gone with the PersistentVolume.
	case err == nil && outdated:
		return verb, apierrors.NewConflict(PVResource(), p.PV, errors.New("it has been changed"))
	case err == nil:
		return verb, p.checkShield(written)
	}
	return verb, err
}

// managedPVs is a client whose updates name a field manager.
type managedPVs struct {
	typedClient[*corev1.PersistentVolume]
	manager string
}

func (c managedPVs) Update(ctx context.Context, pv *corev1.PersistentVolume, _ metav1.UpdateOptions) (*corev1.PersistentVolume, error) {
	return c.typedClient.Update(ctx, pv, metav1.UpdateOptions{FieldManager: c.manager})
}

func (f *PVFinalizers) method() finalizerMethod {
	switch {
	case !f.access.Denied(verbPatch):
		return byPatch
	case f.access.Denied(verbUpdate), f.access.Denied(verbGet):
		return notAtAll
	}
	return byUpdate
}

// logMethodChange logs how finalizers are changed, if the method differs from the last one logged.
func (f *PVFinalizers) logMethodChange(ctx context.Context) {
	f.mu.Lock()
	defer f.mu.Unlock()
	method := f.method()
	if method == f.loggedMethod {
		return
	}
	f.loggedMethod = method

	logger := klog.FromContext(ctx)
	rule := f.access.rule(verbPatch)
	switch method {
	case byPatch:
		logger.Info("Permission to patch persistentvolumes was granted, and is now used for finalizers")
	case byUpdate:
		logger.Info("Finalizers of PersistentVolumes are changed with the verb update, because patch is not granted; add this RBAC rule",
			"rule", rule)
	case notAtAll:
		logger.Error(f.access.Refusal(verbPatch),
			"Finalizers of PersistentVolumes cannot be changed: new PersistentVolumes get none, "+
				"and existing ones with a finalizer cannot be removed; add this RBAC rule", "rule", rule)
	}
}

// FinalizerPatch adds a finalizer to a PersistentVolume, or removes one.
type FinalizerPatch struct {
	// PV is the name of the PersistentVolume. It is required.
	PV string
	// UID is the UID of the PersistentVolume. It is required.
	UID types.UID
	// Finalizer is the finalizer to add or remove. If it is empty, only annotations are written.
	Finalizer string
	// Remove removes the finalizer instead of adding it.
	Remove bool
	// ResourceVersion, if set, is a precondition. Any other version results in a Conflict error.
	ResourceVersion string
	// DeleteDelay, if set, is written to the annotation wellknown.AnnDeleteDelay in the same request.
	DeleteDelay string
	// Directory, if set, is likewise written to wellknown.AnnDirectory.
	Directory string
	// Shield, if set, adds or removes the shield in the same request. It needs ResourceVersion.
	Shield shield.Change
}

func (p FinalizerPatch) annotations() shield.Change {
	annotations := shield.Change{wellknown.AnnDeleteDelay: &p.DeleteDelay, wellknown.AnnDirectory: &p.Directory}
	maps.DeleteFunc(annotations, func(_ string, value *string) bool { return *value == "" })
	maps.Copy(annotations, p.Shield)
	return annotations
}

// fieldManager returns the manager for the write, or "" for the default.
func (p FinalizerPatch) fieldManager() string {
	if p.Shield != nil {
		return shield.FieldManager
	}
	return ""
}

// ErrUndone means that the API server has accepted a write, but without its change of the shield.
var ErrUndone = errors.New("a mutating admission webhook or policy has undone the change of provisioned-by")

// checkShield returns ErrUndone unless the API server's response shows the change of the shield, if any.
func (p FinalizerPatch) checkShield(written *corev1.PersistentVolume) error {
	if p.Shield != nil && shield.Has(written) != shield.Has(p.Shield.AppliedTo(written)) {
		return ErrUndone
	}
	return nil
}

// apply changes pv, which must not be from a cache, and reports whether there was anything to change.
func (p FinalizerPatch) apply(pv *corev1.PersistentVolume) (changed bool) {
	switch {
	case p.Finalizer == "": // Only the annotations change.
	case p.Remove:
		pv.Finalizers, changed = RemoveFinalizer(pv.Finalizers, p.Finalizer)
	default:
		pv.Finalizers, changed = AddFinalizer(pv.Finalizers, p.Finalizer)
	}
	before := pv.Annotations
	pv.Annotations = p.annotations().AppliedTo(pv).Annotations
	return changed || !maps.Equal(before, pv.Annotations)
}

// PatchPVFinalizer applies p with a PATCH, so that it doesn't overwrite other changes. If the
// PersistentVolume doesn't exist or has another UID, a removal succeeds, and an addition returns ErrGone.
func PatchPVFinalizer(ctx context.Context, client kubernetes.Interface, p FinalizerPatch) error {
	body, err := p.body()
	if err != nil {
		return err
	}

	volumes := client.CoreV1().PersistentVolumes()
	// If the caller has set a resource version, a conflict is the caller's to handle.
	retriable := func(err error) bool { return apierrors.IsConflict(err) && p.ResourceVersion == "" && ctx.Err() == nil }
	err = retry.OnError(conflictBackoff, retriable, func() error {
		written, err := volumes.Patch(ctx, p.PV, types.StrategicMergePatchType, body, metav1.PatchOptions{FieldManager: p.fieldManager()})
		if err == nil {
			return p.checkShield(written)
		}
		// If the UID differs, the API server responds with Invalid, or in old versions with Conflict.
		// Conflict can also mean that concurrent writes have exhausted the server's retries. So after
		// Invalid, or a Conflict that p.ResourceVersion doesn't explain, a read checks the UID.
		if !apierrors.IsInvalid(err) && (!apierrors.IsConflict(err) || p.ResourceVersion != "") {
			return err
		}
		pv, readErr := volumes.Get(ctx, p.PV, metav1.GetOptions{})
		switch {
		case readErr != nil:
			return readErr
		case pv.UID != p.UID:
			return fmt.Errorf("%w: the object with this name has the UID %s, not %s", ErrGone, pv.UID, p.UID)
		}
		return err
	})

	if apierrors.IsNotFound(err) {
		err = fmt.Errorf("%w: %w", ErrGone, err)
	}
	if err == nil || p.Remove && errors.Is(err, ErrGone) {
		return nil
	}
	return fmt.Errorf("patch PersistentVolume %q: %w", p.PV, err)
}

// body returns p as a strategic merge patch. The patch includes the UID, so it fails if another
// object has taken the name.
func (p FinalizerPatch) body() ([]byte, error) {
	key := "finalizers"
	if p.Remove {
		key = "$deleteFromPrimitiveList/finalizers"
	}
	metadata := map[string]any{"uid": p.UID}
	if p.Finalizer != "" {
		metadata[key] = []string{p.Finalizer}
	}
	if p.ResourceVersion != "" {
		metadata["resourceVersion"] = p.ResourceVersion
	}
	if annotations := p.annotations(); len(annotations) > 0 {
		metadata["annotations"] = annotations
	}

	body, err := json.Marshal(map[string]any{"metadata": metadata})
	if err != nil {
		return nil, fmt.Errorf("finalizer patch of PersistentVolume %q: %w", p.PV, err)
	}
	return body, nil
}

// AddFinalizer appends finalizer if it is missing, and reports whether it was. The input isn't changed.
func AddFinalizer(finalizers []string, finalizer string) ([]string, bool) {
	if slices.Contains(finalizers, finalizer) {
		return finalizers, false
	}
	return append(slices.Clone(finalizers), finalizer), true
}

// RemoveFinalizer removes finalizer, and reports whether it was there. It doesn't change its argument.
func RemoveFinalizer(finalizers []string, finalizer string) ([]string, bool) {
	if !slices.Contains(finalizers, finalizer) {
		return finalizers, false
	}
	return slices.DeleteFunc(slices.Clone(finalizers), func(f string) bool { return f == finalizer }), true
}
