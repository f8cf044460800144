package deleter

import (
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// scanCounter counts the scans of all PersistentVolumes.
type scanCounter struct {
	*cluster.Informers
	scans       atomic.Int32
	firstPanics bool
}

func (c *scanCounter) FindPVs(match func(*corev1.PersistentVolume) bool) []*corev1.PersistentVolume {
	scan := c.scans.Add(1)
	if scan == 1 && c.firstPanics {
		panic("planted")
	}
	return c.Informers.FindPVs(match)
}

func TestStartScansTheVolumesOnceForAllClassesWithADelay(t *testing.T) {
	t.Parallel()
	for classes, want := range map[int]int32{0: 0, 30: 1, 300: 1} {
		t.Run(strconv.Itoa(classes), func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.add(fixture.Class("plain").Provisioner(driverName).Obj())
				for i := range classes {
					w.add(fixture.Class(fmt.Sprint("class-", i)).Provisioner(driverName).Annotation(wellknown.AnnDeleteDelay, "1h").Obj())
				}
				w.fill()
				cache := &scanCounter{Informers: w.informers}
				w.configure = func(s *kit.Setup) { s.Cache = cache }

				w.start()
				if got := cache.scans.Load(); got != want {
					w.Errorf("%d scans, want %d", got, want)
				}
			})
		})
	}
}

func TestClassIsReviewedAgainIfTheFirstScanPanics(t *testing.T) {
	inWorld(t, func(w *world) {
		w.add(fixture.Class("delayed").Provisioner(driverName).Annotation(wellknown.AnnDeleteDelay, "1h").Obj())
		w.fill()
		cache := &scanCounter{Informers: w.informers, firstPanics: true}
		w.configure = func(s *kit.Setup) { s.Cache = cache }

		w.start()
		if got := cache.scans.Load(); got != 2 {
			w.Errorf("%d scans, want 2", got)
		}
	})
}
