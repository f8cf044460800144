package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
)

// oldServer serves PersistentVolumes without streaming lists. Its watches send nothing.
type oldServer struct {
	trimmed atomic.Int64

	mu               sync.Mutex
	version, volumes int
	err              error // for every request
	expirePage       bool  // the next continued list fails
	sent             int64
	mostUntrimmed    int64
	watcher          *watch.RaceFreeFakeWatcher
	// cached is the version of the watch cache, which answers lists with a version. If it is set, the informers use it.
	cached int
	// firstOnly makes them use it for their first list only.
	firstOnly bool
	lists     []string // the versions that lists asked for, without the reads of the current version
}

func (*oldServer) IsWatchListSemanticsUnSupported() bool { return true }

func (s *oldServer) List(_ context.Context, o metav1.ListOptions) (runtime.Object, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.expirePage && o.Continue != "" {
		s.expirePage = false
		return nil, apierrors.NewResourceExpired("compacted")
	}
	list := &corev1.PersistentVolumeList{ResourceVersion: strconv.Itoa(s.version)}
	if o.Limit != 1 {
		s.lists = append(s.lists, o.ResourceVersion)
	}
	if o.ResourceVersion != "" {
		list.ResourceVersion = strconv.Itoa(s.cached)
	}
	from, _ := strconv.Atoi(o.Continue)
	to := s.volumes
	if next := from + int(o.Limit); o.Limit > 0 && o.ResourceVersion != "0" && next < to {
		to, list.Continue = next, strconv.Itoa(next)
	}
	for i := from; i < to; i++ {
		list.Items = append(list.Items, corev1.PersistentVolume{Name: fmt.Sprint("pv-", i)})
	}
	s.sent += int64(len(list.Items))
	s.mostUntrimmed = max(s.mostUntrimmed, s.sent-s.trimmed.Load())
	return list, s.err
}

func (s *oldServer) Watch(_ context.Context, o metav1.ListOptions) (watch.Interface, error) {
	if isBookmarkWatch(o) {
		return watch.NewEmptyWatch(), nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watcher = watch.NewRaceFreeFake()
	return s.watcher, s.err
}

// change changes the server and lets the time pass.
func (s *oldServer) change(pass time.Duration, change func()) {
	s.mu.Lock()
	change()
	s.mu.Unlock()
	time.Sleep(pass)
}

// informers returns Informers with a filled cache of PersistentVolumes.
func (s *oldServer) informers(t *testing.T, optional bool) *Informers {
	t.Helper()
	trim := newTrimmer(testDriver, "")
	c, err := NewCache(CacheConfig{
		Name: "persistentvolumes", Example: &corev1.PersistentVolume{}, Client: s, FromWatchCache: s.cached != 0 && !s.firstOnly,
		Trim: func(obj any) (any, error) {
			s.trimmed.Add(1)
			return trim.pv(obj)
		},
	}.from(s))
	if err != nil {
		t.Fatal(err)
	}
	i := &Informers{claims: c, pvs: c, classes: c, ahead: make(chan error, 1)}
	c.onAhead, c.optional = i.reportAhead, optional
	if s.firstOnly {
		i.StartFromWatchCache()
	}
	go c.RunWithContext(t.Context())
	time.Sleep(time.Minute)
	return i
}

func TestListIsTrimmedPageByPage(t *testing.T) {
	t.Parallel()
	for _, expires := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := &oldServer{version: 10, volumes: 2*pageSize + 1, expirePage: expires}
			i := s.informers(t, false)
			if n := len(i.pvs.GetStore().ListKeys()); n != s.volumes || i.PV("pv-0") == nil {
				t.Errorf("%d of %d objects are cached, the first as %v", n, s.volumes, i.PV("pv-0"))
			}
			if s.mostUntrimmed != pageSize {
				t.Errorf("%d whole objects were in memory, want a page", s.mostUntrimmed)
			}
		})
	}
}

func TestCacheAheadOfTheServer(t *testing.T) {
	t.Parallel()
	for name, happens := range map[string]func(context.Context, *oldServer, *Informers){
		"takeover":       func(ctx context.Context, _ *oldServer, i *Informers) { go i.CatchUp(ctx) },
		"the watch ends": func(_ context.Context, s *oldServer, _ *Informers) { s.watcher.Stop() },
	} {
		for version, ahead := range map[int]bool{9: true, 10: false, 11: false} {
			synctest.Test(t, func(t *testing.T) {
				s := &oldServer{version: 10}
				i := s.informers(t, false)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				s.change(time.Second, func() {
					s.version = version
					happens(ctx, s, i)
				})
				err := i.Supervise(ctx)
				if (err != nil) != ahead || ahead && (!strings.Contains(err.Error(), "etcd") || i.CaughtUp(PVs)) {
					t.Errorf("%s, server at %d: error %v, caught up %v", name, version, err, i.CaughtUp(PVs))
				}
			})
		}
	}
}

// The version of the API server steps back for some seconds. Work waits, and the cache lists again: a restored etcd
// would have reached the version with other changes.
func TestServerIsBehindForAMoment(t *testing.T) {
	t.Parallel()
	for name, happens := range map[string]func(context.Context, *oldServer, *Informers){
		"takeover":       func(ctx context.Context, _ *oldServer, i *Informers) { go i.pvs.readTarget(ctx) },
		"the watch ends": func(_ context.Context, s *oldServer, _ *Informers) { s.watcher.Stop() },
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &oldServer{version: 10, volumes: 2}
			i := s.informers(t, false)
			i.noStandby = true
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			s.change(time.Second, func() {
				s.version = 9
				happens(ctx, s, i)
			})
			behind, over := context.WithTimeout(ctx, 8500*time.Millisecond)
			defer over()
			if i.Gate(behind) == nil || i.CaughtUp(PVs) {
				t.Errorf("%s: the cache is used while the server is behind", name)
			}
			s.change(0, func() { s.version, s.volumes = 11, 1 })
			if err := i.Gate(ctx); err != nil {
				t.Errorf("%s: work does not go on: %v", name, err)
			}
			if err := i.Supervise(ctx); err != nil || i.PV("pv-1") != nil || !i.CaughtUp(PVs) {
				t.Errorf("%s: error %v, old object %v, caught up %v", name, err, i.PV("pv-1"), i.CaughtUp(PVs))
			}
		})
	}
}

// The first list from the watch cache may be old, so the cache has to catch up. Later ones are not older than the cache.
func TestListsFromTheWatchCache(t *testing.T) {
	t.Parallel()
	for firstOnly, want := range map[bool][]string{false: {"0", "10"}, true: {"0", "", ""}} {
		synctest.Test(t, func(t *testing.T) {
			s := &oldServer{version: 10, cached: 7, volumes: 2 * pageSize, firstOnly: firstOnly}
			i := s.informers(t, false)
			i.noStandby = true
			i.CatchUp(t.Context())
			if i.CaughtUp(PVs) {
				t.Error("it has caught up with an old list")
			}
			s.change(time.Second, func() { s.watcher.Modify(atVersion(10)) })
			if !i.CaughtUp(PVs) {
				t.Error("it has not caught up with the version of the API server")
			}
			s.change(time.Minute, func() {
				s.err = syscall.ECONNREFUSED
				s.watcher.Stop()
			})
			s.change(time.Minute, func() { s.err, s.version, s.cached = nil, 11, 11 })
			s.change(0, func() {
				if !slices.Equal(s.lists, want) {
					t.Errorf("lists with the versions %q, want %q", s.lists, want)
				}
			})
		})
	}
}

// etcd is restored during an outage, and has passed the version of the cache when the watch connects again.
func TestOutageCausesANewList(t *testing.T) {
	t.Parallel()
	for name, afterRefusal := range map[string]error{
		"refused": syscall.ECONNREFUSED, "throttled": apierrors.NewTooManyRequests("starting", 0),
	} {
		for deployment, cached := range map[string]int{"central": 0, "node": 10} {
			synctest.Test(t, func(t *testing.T) {
				s := &oldServer{version: 10, cached: cached, volumes: 2}
				i := s.informers(t, false)
				s.change(time.Second, func() {
					s.err = syscall.ECONNREFUSED
					s.watcher.Stop()
				})
				s.change(shortOutage, func() { s.err = afterRefusal })

				// This allows for the longest pause that can be running, and only the reflector's first backoff.
				s.change((32+2)*firstRetry, func() { s.err, s.version, s.volumes = nil, 11, 1 })
				if i.PV("pv-1") != nil {
					t.Errorf("%s, %s: an object from before the restore is still cached", deployment, name)
				}
			})
		}
	}
}

func TestRestoreDuringAShortOutageIsNoticed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &oldServer{version: 10}
		i := s.informers(t, false)
		s.change(2*time.Second, func() {
			s.err = syscall.ECONNREFUSED
			s.watcher.Stop()
		})
		s.change(0, func() { s.err, s.version = nil, 9 })

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if i.Supervise(ctx) == nil {
			t.Error("the watch has resumed from a version that the API server doesn't have")
		}
	})
}

func TestOptionalCacheLosesItsRight(t *testing.T) {
	t.Parallel()
	for _, optional := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := &oldServer{version: 10}
			c := s.informers(t, optional).pvs
			s.change(10*time.Second, func() {
				s.err = apierrors.NewForbidden(PVResource(), "", errors.New("no rule"))
				s.watcher.Stop()
			})
			if c.isIgnored() {
				t.Error("the cache is ignored after a short refusal")
			}
			time.Sleep(time.Minute)
			if c.isIgnored() != optional {
				t.Errorf("optional %v: ignored is %v", optional, c.isIgnored())
			}
			s.change(2*time.Minute, func() { s.err = nil })
			if c.isIgnored() {
				t.Error("the cache is ignored although the right is back")
			}
		})
	}
}
