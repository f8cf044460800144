package deleter

import (
	"cmp"
	"context"
	"sync/atomic"

	"golang.org/x/sync/singleflight"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"
)

// sharedRead lets deletions that run together share one request. The zero value is ready. Safe for concurrent use.
type sharedRead[T any] struct {
	running singleflight.Group
	// clock orders the callers and the requests.
	clock atomic.Uint64
}

// do returns the result of a request for the key that began after this call did. An earlier one may miss a change.
func (s *sharedRead[T]) do(key string, request func() (T, error)) (T, error) {
	type answer struct {
		began uint64
		value T
	}
	for asked := s.clock.Add(1); ; {
		result, err, _ := s.running.Do(key, func() (any, error) {
			began := s.clock.Add(1)
			value, err := request()
			return answer{began, value}, err
		})
		if a, _ := result.(answer); a.began > asked {
			return a.value, err
		}
	}
}

// liveClass reads the StorageClass of pv from the API server; nil if there is none. Without the right to get it, the
// cache counts.
func (c *common) liveClass(ctx context.Context, pv *corev1.PersistentVolume) (*storagev1.StorageClass, error) {
	name := storagehelpers.GetPersistentVolumeClass(pv)
	if name == "" {
		return nil, nil //nolint:nilnil // there is none
	}
	class, err := c.classReads.do(name, func() (*storagev1.StorageClass, error) {
		return cmp.Or(c.reader.DeletionClient, c.client).StorageV1().StorageClasses().Get(ctx, name, metav1.GetOptions{})
	})
	switch {
	case apierrors.IsNotFound(err):
		return nil, nil //nolint:nilnil // there is none
	case apierrors.IsForbidden(err):
		return c.cache.Class(name), nil
	}
	return class, err
}
