package capacity

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// runWithLostOwner starts a controller that polls each second, and for which every lookup of the owner fails.
func (s *stage) runWithLostOwner() (lookups *atomic.Int64) {
	lookups = &atomic.Int64{}
	s.cfg.PollInterval = time.Second
	s.cfg.Owner = &metav1.OwnerReference{UID: "first", Controller: new(true)}
	s.cfg.FindOwner = func(context.Context) (*metav1.OwnerReference, error) {
		lookups.Add(1)
		return nil, errors.New("the pod has no controlling owner")
	}
	s.run()
	time.Sleep(time.Minute)
	return lookups
}

func TestOwnerIsLookedUpOnlyWhenNeeded(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, s *stage) {
		lookups := s.runWithLostOwner()
		if got := lookups.Load(); got != 0 {
			t.Errorf("%d lookups while all objects have their owner, want none", got)
		}

		for _, object := range s.server.get() {
			s.server.edit(object.Name, func(orphan *storagev1.CSIStorageCapacity) bool {
				orphan.OwnerReferences = nil
				return true
			})
		}
		time.Sleep(29 * time.Second)
		if got := lookups.Load(); got != 3 {
			t.Errorf("%d lookups in 29 seconds, want 3", got)
		}
	})
}

// During an uninstallation the pod outlives its owner too. An object without an owner would stay behind.
func TestNewObjectGetsTheLastKnownOwner(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, s *stage) {
		s.runWithLostOwner()
		s.segments.change([]topology.Segment{zone("c")}, nil)
		s.settle()

		objects := s.server.get()
		if len(objects) != 3 {
			t.Fatalf("%d objects, want 3", len(objects))
		}
		if created := objects[2]; !owned(created, s.cfg.Owner) {
			t.Errorf("the new object has the owners %v", created.OwnerReferences)
		}
	})
}
