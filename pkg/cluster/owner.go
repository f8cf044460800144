package cluster

import (
	"context"
	"fmt"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/metadata"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
)

// OwnerConfig tells Owner how to find the object that owns the sidecar's CSIStorageCapacity objects.
type OwnerConfig struct {
	// Metadata reads the metadata of the pod and its owners. It is required.
	Metadata metadata.Interface
	// Discovery finds the resource of a kind. It is required.
	Discovery discovery.ServerResourcesInterface
	// Namespace is the namespace of the sidecar's pod. It is required unless Level is negative.
	Namespace string
	// Pod is the name of that pod. It is required unless Level is negative.
	Pod string
	// Level is the number of controller references to follow. Zero means the pod itself, and a
	// negative value means no owner.
	Level int
}

const (
	// ownerTimeout bounds the retries of Owner.
	ownerTimeout = time.Minute
	// maxOwnerDenials limits the retries of a read after a 401 or 403, to about three seconds. An API
	// server that is starting refuses everything, and a RoleBinding may be younger than the pod.
	maxOwnerDenials = 4
)

// Owner returns a reference to the pod, or to the object that is Level controller references above
// it. It returns nil if Level is negative. It retries temporary errors for at most a minute.
//
// An error shows the owners that were found and, if there are fewer than Level, the highest valid
// level. If ctx has ended, the error wraps its cause.
func Owner(ctx context.Context, cfg OwnerConfig) (*metav1.OwnerReference, error) {
	if cfg.Level < 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, ownerTimeout, fmt.Errorf("gave up after %s", ownerTimeout))
	defer cancel()

	walk := &ownerWalk{cfg: cfg}
	next := metav1.OwnerReference{APIVersion: "v1", Kind: "Pod", Name: cfg.Pod}
	for level := 0; ; level++ {
		// The last owner isn't read, because the reference to it has its UID. At level 0, there is no
		// such reference, so the pod is read.
		if level == cfg.Level && level > 0 {
			return ownerReference(next.APIVersion, next.Kind, next.Name, next.UID), nil
		}
		object, err := walk.read(ctx, next)
		if err != nil {
			return nil, fmt.Errorf("find the owner at level %d: %s: %w", cfg.Level, walk, err)
		}
		if level == cfg.Level {
			return ownerReference(next.APIVersion, next.Kind, object.Name, object.UID), nil
		}

		controller := metav1.GetControllerOfNoCopy(object)
		if controller == nil {
			return nil, fmt.Errorf("find the owner at level %d: %s: %s %s %q in namespace %q has no controlling owner; "+
				"the highest level that works is %d",
				cfg.Level, walk, next.APIVersion, next.Kind, next.Name, cfg.Namespace, level)
		}
		next = *controller
	}
}

func ownerReference(apiVersion, kind, name string, uid types.UID) *metav1.OwnerReference {
	return &metav1.OwnerReference{APIVersion: apiVersion, Kind: kind, Name: name, UID: uid, Controller: new(true)}
}

// ownerWalk reads objects and records which ones.
type ownerWalk struct {
	cfg   OwnerConfig
	chain []string
}

// String returns the objects that were read, from the pod upwards.
func (w *ownerWalk) String() string { return strings.Join(w.chain, " → ") }

// read reads the object that ref refers to, and retries temporary errors.
func (w *ownerWalk) read(ctx context.Context, ref metav1.OwnerReference) (*metav1.PartialObjectMetadata, error) {
	w.chain = append(w.chain, fmt.Sprintf("%s %q", ref.Kind, ref.Name))
	gv, err := schema.ParseGroupVersion(ref.APIVersion)
	if err != nil {
		return nil, fmt.Errorf("apiVersion of the reference: %w", err)
	}

	var object *metav1.PartialObjectMetadata
	var lastErr error
	denials := 0
	backoff := wait.Backoff{Steps: 10, Duration: 200 * time.Millisecond, Factor: 2, Cap: 5 * time.Second, Jitter: 0.1}
	// The first attempt starts immediately, and each pause begins after an attempt has ended.
	err = backoff.DelayFunc().Until(ctx, true, true, func(ctx context.Context) (bool, error) {
		object, lastErr = w.readOnce(ctx, gv, ref)
		if apierr.Denied(lastErr) {
			denials++
		}
		if lastErr == nil || isPermanent(lastErr) || denials > maxOwnerDenials {
			return true, lastErr
		}
		klog.FromContext(ctx).Info("Cannot read owner, retrying",
			"kind", ref.Kind, "name", ref.Name, "reason", lastErr.Error())
		return false, nil
	})

	switch {
	case err == nil:
		return object, nil
	case lastErr == nil: // ctx has ended before any attempt failed.
		err = context.Cause(ctx)
	case ctx.Err() != nil:
		err = fmt.Errorf("%w (%w)", lastErr, context.Cause(ctx))
	}
	return nil, fmt.Errorf("fetch %s %s %q in namespace %q: %w", ref.APIVersion, ref.Kind, ref.Name, w.cfg.Namespace, err)
}

func (w *ownerWalk) readOnce(
	ctx context.Context, gv schema.GroupVersion, ref metav1.OwnerReference,
) (*metav1.PartialObjectMetadata, error) {
	resource := "pods"
	if gv != (schema.GroupVersion{Version: "v1"}) || ref.Kind != "Pod" {
		var err error
		if resource, err = resourceOf(ctx, w.cfg.Discovery, ref.APIVersion, ref.Kind); err != nil {
			return nil, err
		}
		if resource == "" {
			return nil, &meta.NoKindMatchError{
				GroupKind:        gv.WithKind(ref.Kind).GroupKind(),
				SearchedVersions: []string{gv.Version},
			}
		}
	}

	object, err := w.cfg.Metadata.Resource(gv.WithResource(resource)).Namespace(w.cfg.Namespace).
		Get(ctx, ref.Name, metav1.GetOptions{})
	if apierrors.IsForbidden(err) {
		return nil, fmt.Errorf("%w; grant the verb get on %s in namespace %q",
			err, gv.WithResource(resource).GroupResource(), w.cfg.Namespace)
	}
	return object, err
}

// isPermanent reports whether retrying is useless, because the kind isn't served or the API server
// rejects the request. A 401 or 403 doesn't count, because permissions that were applied together
// with the pod may not be in effect yet.
func isPermanent(err error) bool {
	return meta.IsNoMatchError(err) || apierr.Refused(err) && !apierr.Denied(err)
}
