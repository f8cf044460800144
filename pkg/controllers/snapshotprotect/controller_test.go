package snapshotprotect

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-logr/logr/funcr"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/klog/v2"
)

// run runs c in a bubble of time until the returned function is called, which returns the log.
func run(t *testing.T, c *Controller) (end func() string) {
	t.Helper()
	var mu sync.Mutex
	var lines strings.Builder
	logger := funcr.New(func(prefix, args string) {
		mu.Lock()
		defer mu.Unlock()
		fmt.Fprintln(&lines, prefix, args)
	}, funcr.Options{})
	work := klog.NewContext(t.Context(), logger)
	stop, cancel := context.WithCancel(work)
	ended := make(chan error, 1)
	go func() { ended <- c.Run(stop, work) }()
	return func() string {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		return lines.String()
	}
}

// The first sweep begins at once, each later one after the interval plus up to a tenth of it.
func TestSweepInterval(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &world{}
		c := w.controller(t)
		failure := failing(&w.snap.Fake, "list", "volumesnapshots")
		end := run(t, c)
		synctest.Wait()
		lists := func() int { return requests(&w.snap.Fake)["list volumesnapshots"] - 1 } // one is the question whether we may
		if got := lists(); got != 1 {
			t.Errorf("%d sweeps at the start, want 1", got)
		}
		synctest.Sleep(4 * time.Minute)
		if got := lists(); got != 1 {
			t.Errorf("%d sweeps after 4 minutes, want 1", got)
		}
		synctest.Sleep(2 * time.Minute)
		if got := lists(); got != 2 {
			t.Errorf("%d sweeps after 6 minutes, want 2", got)
		}
		// A sweep that fails is told, and the next one comes all the same.
		broken := errors.New("broken")
		failure.Store(&broken)
		time.Sleep(12 * time.Minute)
		if got := lists(); got < 4 {
			t.Errorf("%d sweeps after a failure, want 4 or 5", got)
		}
		if log := end(); !strings.Contains(log, "could not be swept") || !strings.Contains(log, "broken") {
			t.Errorf("log: %s", log)
		}
	})
}

// The sweeps begin once discovery reports the API.
func TestWaitForAPI(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &world{snapshots: []runtime.Object{protectedSnapshot().Obj(), content(driver)}}
		c := w.controller(t)
		absent := error(apierrors.NewNotFound(schema.GroupResource{}, groupVersion))
		down := errors.New("down")
		failure := failing(w.disc.Fake, "get", "resource")
		failure.Store(&down)
		end := run(t, c)
		synctest.Sleep(4 * time.Minute)
		failure.Store(&absent)
		synctest.Sleep(10 * time.Minute)
		if got := requests(&w.snap.Fake); len(got) != 0 {
			t.Errorf("requests %v while there are no snapshots", got)
		}
		failure.Store(nil)
		synctest.Sleep(3 * time.Minute)
		if got := w.stripped(t); len(got) != 1 {
			t.Errorf("stripped %v, want one", got)
		}
		log := end()
		for text, want := range map[string]int{
			"not known whether the API server": 2, "does not serve them": 1, "Sweeping snapshots": 1,
		} {
			if got := strings.Count(log, text); got != want {
				t.Errorf("%q is logged %d times, want %d:\n%s", text, got, want, log)
			}
		}
	})
}

// While the list of snapshots is forbidden, there is one log line. The sweeps begin when the right is granted.
func TestListForbidden(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &world{snapshots: []runtime.Object{protectedSnapshot().Obj(), content(driver)}}
		c := w.controller(t)
		forbidden := error(apierrors.NewForbidden(schema.GroupResource{Resource: "volumesnapshots"}, "", nil))
		failure := failing(&w.snap.Fake, "list", "volumesnapshots")
		failure.Store(&forbidden)
		end := run(t, c)
		time.Sleep(10 * time.Minute)
		if got := requests(&w.snap.Fake)["list volumesnapshots"]; got != 4 {
			t.Errorf("%d requests in ten minutes, want one in three", got)
		}
		failure.Store(nil)
		time.Sleep(3 * time.Minute)
		if got := w.stripped(t); len(got) != 1 {
			t.Errorf("stripped %v after the right was granted, want one", got)
		}
		if log := end(); strings.Count(log, "volumesnapshots.snapshot.storage.k8s.io") != 1 || strings.Contains(log, "could not be swept") {
			t.Errorf("log: %s", log)
		}
	})
}

func TestSpread(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &world{snapshots: []runtime.Object{protectedSnapshot().Obj(), content(driver)}}
		c := w.controller(t)
		c.cfg.Spread = time.Minute
		end := run(t, c)
		synctest.Wait()
		if got := w.stripped(t); len(got) != 0 {
			t.Error("swept at once")
		}
		synctest.Sleep(time.Minute)
		if got := w.stripped(t); len(got) != 1 {
			t.Errorf("stripped %v after the spread, want one", got)
		}
		end()
	})
}
