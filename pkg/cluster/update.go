package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/retry"
)

// ErrGone means that the object to be changed no longer exists, or that another one has taken its name.
var ErrGone = errors.New("it is gone")

// conflictBackoff is the backoff of updates and patches after a conflict.
var conflictBackoff = wait.Backoff{Steps: 5, Duration: 10 * time.Millisecond, Factor: 3, Jitter: 0.2}

// UpdateClaim reads a claim from the API server, passes it to change, and writes and returns the
// result. change returns false if no update is needed. Unless uid is empty, the claim must have that
// UID. After a conflict, UpdateClaim starts again, up to four times. The error wraps either ErrGone
// or the API server's error.
func UpdateClaim(ctx context.Context, client kubernetes.Interface, ref types.NamespacedName, uid types.UID,
	change func(*corev1.PersistentVolumeClaim) bool,
) (*corev1.PersistentVolumeClaim, error) {
	claim, err := update(ctx, client.CoreV1().PersistentVolumeClaims(ref.Namespace), ref.Name, uid, change)
	if err != nil {
		return nil, fmt.Errorf("update PVC %q: %w", ref, err)
	}
	return claim, nil
}

// UpdateSnapshot is like UpdateClaim, but for a VolumeSnapshot.
func UpdateSnapshot(ctx context.Context, client snapclientset.Interface, ref types.NamespacedName, uid types.UID,
	change func(*snapv1.VolumeSnapshot) bool,
) (*snapv1.VolumeSnapshot, error) {
	snapshot, err := update(ctx, client.SnapshotV1().VolumeSnapshots(ref.Namespace), ref.Name, uid, change)
	if err != nil {
		return nil, fmt.Errorf("update snapshot %q: %w", ref, err)
	}
	return snapshot, nil
}

// typedClient is the part of a typed client of client-go that update needs.
type typedClient[T metav1.Object] interface {
	Get(ctx context.Context, name string, options metav1.GetOptions) (T, error)
	Update(ctx context.Context, object T, options metav1.UpdateOptions) (T, error)
}

// update implements UpdateClaim for any type.
func update[T metav1.Object](
	ctx context.Context, client typedClient[T], name string, uid types.UID, change func(T) bool,
) (T, error) {
	var object T
	retriable := func(err error) bool { return apierrors.IsConflict(err) && ctx.Err() == nil }
	err := retry.OnError(conflictBackoff, retriable, func() (err error) {
		if object, err = client.Get(ctx, name, metav1.GetOptions{}); err != nil {
			return err
		}
		if uid != "" && object.GetUID() != uid {
			return fmt.Errorf("%w: the object of this name has the UID %s, not %s", ErrGone, object.GetUID(), uid)
		}
		if change(object) {
			object, err = client.Update(ctx, object, metav1.UpdateOptions{})
		}
		return err
	})
	if apierrors.IsNotFound(err) {
		err = fmt.Errorf("%w: %w", ErrGone, err)
	}
	return object, err
}
