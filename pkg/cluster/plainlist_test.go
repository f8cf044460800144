package cluster

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
)

// listKind is a way to ask for all objects of a resource.
type listKind string

const (
	streamingList  listKind = "streaming"
	consistentList listKind = "plain and consistent"
	watchCacheList listKind = "plain and possibly stale"
)

// plainListFault replaces or changes the response to a plain list.
type plainListFault func(ctx context.Context, r *fakeapi.Request, served *http.Response) (*http.Response, error)

// listRecorder is an API server with one PV. It supports streaming lists, and never lags.
type listRecorder struct {
	api atomic.Pointer[fakeapi.Transport]
	// outage, if set, fails requests before they are recorded.
	outage atomic.Pointer[outage]
	// fault, if set, applies to every plain list of PVs.
	fault plainListFault
	// etcdDelay is how long a consistent list of PVCs takes.
	etcdDelay time.Duration
	// refusesStreaming imitates an old API server.
	refusesStreaming bool

	mu    sync.Mutex
	lists map[string][]listKind // by resource
}

// outage fails some requests. err is either a status for the response, or an error of the transport.
type outage struct {
	fails func(*http.Request) bool
	err   error
}

func (s *listRecorder) RoundTrip(raw *http.Request) (*http.Response, error) {
	r, err := fakeapi.Parse(raw)
	if err != nil {
		return nil, err
	}

	if down := s.outage.Load(); down != nil && down.fails(raw) {
		if _, isStatus := errors.AsType[*apierrors.StatusError](down.err); isStatus {
			return r.Refuse(down.err), nil
		}
		return nil, down.err
	}

	query := raw.URL.Query()
	isPlainList := r.Verb == "list" && query.Get("limit") != "1"
	switch {
	case r.IsStreamingList():
		s.record(r, streamingList)
	case isPlainList && query.Get("resourceVersion") == anyVersion:
		s.record(r, watchCacheList)
	case isPlainList:
		s.record(r, consistentList)
	}

	if r.IsStreamingList() && s.refusesStreaming {
		return r.Refuse(apierrors.NewBadRequest("no streaming lists")), nil
	}
	if isPlainList && !query.Has("resourceVersion") && r.Resource.Resource == "persistentvolumeclaims" {
		if err := sleepUnlessCanceled(raw.Context(), s.etcdDelay); err != nil {
			return nil, err
		}
	}

	response := s.api.Load().Serve(raw.Context(), r, fakeapi.UpToDate{})
	if s.fault != nil && r.Verb == "list" && !query.Has("fieldSelector") && r.Resource.Resource == "persistentvolumes" {
		return s.fault(raw.Context(), r, response)
	}
	return response, nil
}

func sleepUnlessCanceled(ctx context.Context, delay time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(delay):
		return nil
	}
}

func (s *listRecorder) record(r *fakeapi.Request, kind listKind) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lists[r.Resource.Resource] = append(s.lists[r.Resource.Resource], kind)
}

// takeLists returns the lists since the last call.
func (s *listRecorder) takeLists() map[string][]listKind {
	s.mu.Lock()
	defer s.mu.Unlock()
	lists := s.lists
	s.lists = map[string][]listKind{}
	return lists
}

// assertListsOfPVs compares the lists of PVs since the last call of takeLists with want.
func (s *listRecorder) assertListsOfPVs(t *testing.T, want []listKind) {
	t.Helper()
	if diff := cmp.Diff(want, s.takeLists()["persistentvolumes"]); diff != "" {
		t.Errorf("lists of PVs (-want +got):\n%s", diff)
	}
}

func serverWithPVs(t *testing.T, names ...string) *fakeapi.Transport {
	t.Helper()
	api := fakeapi.NewTransport()
	for _, name := range names {
		pv := &corev1.PersistentVolume{Name: name, Annotations: map[string]string{wellknown.AnnProvisionedBy: testDriver}}
		if err := api.Tracker().Add(pv); err != nil {
			t.Fatal(err)
		}
	}
	return &api
}

// newInformers returns caches that use the server and don't run yet.
func (s *listRecorder) newInformers(t *testing.T, cfg InformersConfig) *Informers {
	t.Helper()
	s.api.Store(serverWithPVs(t, "pv"))
	s.lists = map[string][]listKind{}

	cfg.Client = kubernetes.NewForConfigOrDie(&rest.Config{Host: "https://api.test", Transport: s, QPS: -1})
	cfg.Driver = testDriver
	cfg.Attachments = true
	informers, err := NewInformers(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return informers
}

// mustFill runs the caches, and returns the whole seconds that they took to get the server's PV.
func mustFill(t *testing.T, informers *Informers) time.Duration {
	t.Helper()
	began := time.Now()
	go informers.Run(t.Context())

	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	if err := informers.WaitForSync(ctx); err != nil {
		t.Fatal(err)
	}
	if informers.PV("pv") == nil {
		t.Fatal("the cache lacks the PV")
	}
	return time.Since(began).Truncate(time.Second)
}

// oneListEach returns the requests of caches that have each listed once.
func oneListEach(claims, pvs, attachments listKind) map[string][]listKind {
	return map[string][]listKind{
		"persistentvolumeclaims": {claims},
		"persistentvolumes":      {pvs},
		"volumeattachments":      {attachments},
		"storageclasses":         {streamingList},
	}
}

func TestOnlyTheListsOfACentralSidecarArePlain(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		cfg       InformersConfig
		isElected bool
		want      map[string][]listKind
	}{
		"without leader election": {
			cfg:  InformersConfig{NoStandby: true},
			want: oneListEach(consistentList, consistentList, consistentList),
		},
		"with leader election": {
			isElected: true,
			want:      oneListEach(consistentList, consistentList, consistentList),
		},
		"on a node": {
			cfg:  InformersConfig{NoStandby: true, FromWatchCache: true},
			want: oneListEach(streamingList, streamingList, streamingList),
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				server := &listRecorder{}
				informers := server.newInformers(t, tc.cfg)
				if tc.isElected {
					informers.StartFromWatchCache()
				}

				mustFill(t, informers)
				if diff := cmp.Diff(tc.want, server.takeLists()); diff != "" {
					t.Errorf("first lists (-want +got):\n%s", diff)
				}

				listAgain(informers)
				if diff := cmp.Diff(tc.want, server.takeLists()); diff != "" {
					t.Errorf("later lists (-want +got):\n%s", diff)
				}
			})
		})
	}
}

// listAgain makes all caches list again, and waits until they have had time for it.
func listAgain(informers *Informers) {
	time.Sleep(time.Minute)
	for _, c := range informers.builtInCaches() {
		c.distrust()
	}
	time.Sleep(5 * time.Minute)
}

func refusing(err error) plainListFault {
	return func(_ context.Context, r *fakeapi.Request, _ *http.Response) (*http.Response, error) {
		return r.Refuse(err), nil
	}
}

// padded makes a JSON response exceed the limit of a plain list.
func padded(_ context.Context, _ *fakeapi.Request, served *http.Response) (*http.Response, error) {
	served.Body = io.NopCloser(io.MultiReader(served.Body, strings.NewReader(strings.Repeat(" ", plainListJSONBytes))))
	return served, nil
}

// The faults never end, so the caches can only be filled by a streaming list.
func TestFailedPlainListFallsBackToStreaming(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		fault     plainListFault
		wantDelay time.Duration
	}{
		"an internal error":     {fault: refusing(apierrors.NewInternalError(errors.New("broken")))},
		"an apparent outage":    {fault: refusing(apierrors.NewServiceUnavailable("too large for the proxy"))},
		"a role without list":   {fault: refusing(apierrors.NewForbidden(PVResource(), "", errors.New("no rule")))},
		"a large JSON response": {fault: padded},
		"a broken response": {
			fault: func(_ context.Context, _ *fakeapi.Request, served *http.Response) (*http.Response, error) {
				served.Body = io.NopCloser(io.MultiReader(io.LimitReader(served.Body, 50), iotest.ErrReader(io.ErrUnexpectedEOF)))
				return served, nil
			},
		},
		"no response": {
			fault: func(ctx context.Context, _ *fakeapi.Request, _ *http.Response) (*http.Response, error) {
				<-ctx.Done()
				return nil, ctx.Err()
			},
			wantDelay: time.Minute,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				server := &listRecorder{fault: tc.fault}
				informers := server.newInformers(t, InformersConfig{NoStandby: true})

				if delay := mustFill(t, informers); delay != tc.wantDelay {
					t.Errorf("the caches were filled after %s, want %s", delay, tc.wantDelay)
				}
				want := []listKind{consistentList, streamingList}
				server.assertListsOfPVs(t, want)
				if err := informers.pvs.LastError(); err != nil {
					t.Errorf("the reflector has seen the failure, and so backed off: %v", err)
				}

				listAgain(informers)
				server.assertListsOfPVs(t, []listKind{streamingList})
			})
		})
	}
}

func TestStalledLaterListFallsBackToStreaming(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var stalls atomic.Bool
		server := &listRecorder{fault: func(ctx context.Context, _ *fakeapi.Request, served *http.Response) (*http.Response, error) {
			if stalls.Load() {
				<-ctx.Done()
			}
			return served, ctx.Err()
		}}
		informers := server.newInformers(t, InformersConfig{NoStandby: true})
		mustFill(t, informers)
		server.takeLists()

		stalls.Store(true)
		listAgain(informers)
		if !informers.allTrusted() {
			t.Error("the work is still paused")
		}
		listAgain(informers)
		want := []listKind{consistentList, streamingList, streamingList}
		server.assertListsOfPVs(t, want)
	})
}

func TestPlainListThatIsOlderThanTheCacheIsNotUsed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var lags atomic.Bool
		lagging := serverWithPVs(t, "pv")
		server := &listRecorder{fault: func(ctx context.Context, r *fakeapi.Request, served *http.Response) (*http.Response, error) {
			if lags.Load() {
				return lagging.Serve(ctx, r, fakeapi.UpToDate{}), nil
			}
			return served, nil
		}}
		informers := server.newInformers(t, InformersConfig{NoStandby: true})
		server.api.Store(serverWithPVs(t, "pv", "newer"))
		mustFill(t, informers)
		var vanished atomic.Bool
		if _, err := informers.OnPV(func(_, now *corev1.PersistentVolume) { vanished.CompareAndSwap(false, now == nil) }); err != nil {
			t.Fatal(err)
		}

		lags.Store(true)
		listAgain(informers)
		if vanished.Load() {
			t.Error("a PV has vanished from the cache")
		}
	})
}

func TestThrottledPlainListIsRetriedOnlyOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := &listRecorder{fault: func(_ context.Context, r *fakeapi.Request, _ *http.Response) (*http.Response, error) {
			refusal := r.Refuse(apierrors.NewTooManyRequests("busy", 4))
			refusal.Header.Set("Retry-After", "4")
			return refusal, nil
		}}
		if delay := mustFill(t, server.newInformers(t, InformersConfig{NoStandby: true})); delay != 4*time.Second {
			t.Errorf("the caches were filled after %s, want 4s", delay)
		}
	})
}

// The list has an empty first page, and each page takes 40 seconds.
func TestSlowPlainListIsUsedButNotRepeated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var pages atomic.Int32
		server := &listRecorder{fault: func(ctx context.Context, _ *fakeapi.Request, served *http.Response) (*http.Response, error) {
			if pages.Add(1) == 1 {
				served.Body = io.NopCloser(strings.NewReader(`{"metadata": {"resourceVersion": "1", "continue": "more"}}`))
			}
			return served, sleepUnlessCanceled(ctx, 40*time.Second)
		}}
		informers := server.newInformers(t, InformersConfig{NoStandby: true})
		mustFill(t, informers)

		listAgain(informers)
		want := []listKind{consistentList, consistentList, streamingList}
		server.assertListsOfPVs(t, want)
	})
}

// These failures are usual while an API server restarts, and say nothing about plain lists.
func TestListsStayPlainAfterAnOutage(t *testing.T) {
	t.Parallel()
	isCheck := func(r *http.Request) bool { return r.URL.Query().Has("fieldSelector") }
	isList := func(r *http.Request) bool { return !isCheck(r) && !r.URL.Query().Has("watch") }
	for name, tc := range map[string]struct {
		fails func(*http.Request) bool
		err   error
		want  []listKind
	}{
		"a refused connection": {isList, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}, []listKind{streamingList}},
		"a 429":                {isList, apierrors.NewTooManyRequests("starting", 0), []listKind{streamingList}},
		"a failed check":       {isCheck, apierrors.NewForbidden(PVResource(), "", errors.New("starting")), nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				server := &listRecorder{}
				informers := server.newInformers(t, InformersConfig{NoStandby: true})
				mustFill(t, informers)
				server.takeLists()

				server.outage.Store(&outage{tc.fails, tc.err})
				listAgain(informers)
				server.assertListsOfPVs(t, tc.want)

				server.outage.Store(nil)
				time.Sleep(5 * time.Minute)
				server.takeLists()
				listAgain(informers)
				server.assertListsOfPVs(t, []listKind{consistentList})
			})
		})
	}
}

// The restore comes after the check of the last watch, so only the new list can notice it.
func TestPlainListNoticesACacheThatIsAhead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := &listRecorder{}
		informers := server.newInformers(t, InformersConfig{NoStandby: true})
		backup := server.api.Swap(serverWithPVs(t, "pv", "newer"))
		mustFill(t, informers)
		time.Sleep(time.Minute)

		restoresAtNextWatch := func(r *http.Request) bool {
			isWatch := r.URL.Path == "/api/v1/persistentvolumes" && r.URL.Query().Has("watch")
			if isWatch {
				server.outage.Store(nil)
				server.api.Store(backup)
				server.takeLists()
			}
			return isWatch
		}
		server.outage.Store(&outage{restoresAtNextWatch, apierrors.NewResourceExpired("too old")})
		informers.pvs.stopWatch()

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := informers.Supervise(ctx); err == nil {
			t.Error("the restore of etcd went unnoticed")
		}
		synctest.Wait()
		if lists := server.takeLists()["persistentvolumes"]; lists != nil {
			t.Errorf("the cache has listed before the check: %q", lists)
		}
	})
}

// Without streaming lists, a plain list is the only way, so its limits must not apply twice.
func TestLimitsOfAPlainListDoNotStopAnOldCluster(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]plainListFault{
		"a large JSON response": padded,
		"a slow response": func(ctx context.Context, _ *fakeapi.Request, served *http.Response) (*http.Response, error) {
			if err := sleepUnlessCanceled(ctx, 2*plainListTimeout); err != nil {
				return nil, err
			}
			return served, nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				server := &listRecorder{fault: fault, refusesStreaming: true}
				informers := server.newInformers(t, InformersConfig{})
				informers.StartFromWatchCache() // This must not apply to PVs.
				mustFill(t, informers)

				want := []listKind{consistentList, streamingList, consistentList}
				server.assertListsOfPVs(t, want)
			})
		})
	}
}

// Such an API server reads a consistent list from etcd, which can take long.
func TestElectedSidecarOnAnOldClusterDoesNotWaitForEtcd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := &listRecorder{refusesStreaming: true, etcdDelay: 10 * time.Second}
		informers := server.newInformers(t, InformersConfig{})
		informers.StartFromWatchCache()

		if delay := mustFill(t, informers); delay != 0 {
			t.Errorf("the caches were filled after %s, want no delay", delay)
		}
	})
}
