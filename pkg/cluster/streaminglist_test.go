package cluster

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
)

func TestStreamingListEndsTheDistrust(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var streamingLists atomic.Int32
		c, err := NewCache(CacheConfig{
			Name: "persistentvolumes", Example: &corev1.PersistentVolume{},
			List: func(context.Context, metav1.ListOptions) (runtime.Object, error) {
				t.Error("the cache has fallen back to a plain list")
				return &corev1.PersistentVolumeList{}, nil
			},
			Watch: func(_ context.Context, options metav1.ListOptions) (watch.Interface, error) {
				w := watch.NewRaceFreeFake()
				if options.SendInitialEvents != nil {
					streamingLists.Add(1)
					end := atVersion(10)
					end.Annotations = map[string]string{metav1.InitialEventsAnnotationKey: "true"}
					w.Action(watch.Bookmark, end)
				}
				return w, nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		i := &Informers{claims: c, pvs: c, classes: c}
		go c.RunWithContext(t.Context())
		time.Sleep(time.Minute)

		c.distrust()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := i.Gate(ctx); err != nil || streamingLists.Load() != 2 {
			t.Errorf("after %d streaming lists, the wait for the cache ends with %v; want 2 and no error", streamingLists.Load(), err)
		}
	})
}
