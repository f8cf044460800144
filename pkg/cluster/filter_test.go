package cluster

import (
	"context"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
)

// endOfList returns the bookmark that ends a streaming list.
func endOfList(version int64) *corev1.PersistentVolume {
	end := atVersion(version)
	end.Annotations = map[string]string{metav1.InitialEventsAnnotationKey: "true"}
	return end
}

func TestChangeWithinAStreamingListLeavesNoStaleObject(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		stream := watch.NewRaceFreeFake()
		stream.Add(atVersion(1))
		stream.Modify(atVersion(2))
		stream.Action(watch.Bookmark, endOfList(2))
		c, err := NewCache(CacheConfig{
			Name:    "persistentvolumes",
			Example: &corev1.PersistentVolume{},
			List:    fakeList,
			Watch:   func(context.Context, metav1.ListOptions) (watch.Interface, error) { return stream, nil },
		})
		if err != nil {
			t.Fatal(err)
		}
		c.filterBy(&corev1.PersistentVolume{}, func(obj runtime.Object) bool { return asPV(obj).ResourceVersion == "1" })

		go c.RunWithContext(t.Context())
		<-c.HasSyncedChecker().Done()
		synctest.Wait()

		if pv := asPV(get(c, "pv")); pv != nil {
			t.Errorf("the cache has version %s of a PV that it no longer needs", pv.ResourceVersion)
		}
	})
}
