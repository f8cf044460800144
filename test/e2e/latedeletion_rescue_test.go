package e2e

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/resourceversion"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// trustedFor is how old the caches may be when a volume is deleted.
const trustedFor = 5 * time.Second

// rescue is a story in which a PVC names one of two released volumes, and the sidecar's cache misses
// that PVC. The test ends the delete delay itself, so the PVC is in time on any machine.
type rescue struct {
	*environment
	wanted, unwanted, bound userData
	// watchDied stalls the watch of PVCs that is open. A new watch works.
	watchDied *atomic.Bool
}

// prepareRescue starts a sidecar behind a proxy with the hooks, and releases the volumes.
func prepareRescue(t *testing.T, hooks apiproxy.Hooks, env ...string) *rescue {
	t.Helper()
	cluster.Long(t, "a deletion is late only after five seconds")
	s := &rescue{environment: withFiles(t, memdriver.Habits{})}
	s.Kubeconfig = apiproxy.Start(t, s.Kubeconfig, hooks)
	s.watchDied = s.stallClaimWatches(true /* onlyOpenOnes */, func() {
		o := s.Options()
		o.Env = append(o.Env, env...)
		s.startWith(o)
	})

	class := s.defaultClass()
	s.setDeleteDelay(class, "24h")
	s.wanted = s.createAndFill("wanted", class)
	s.unwanted = s.createAndFill("unwanted", class)
	s.release(s.wanted.pv)
	s.release(s.unwanted.pv)
	// The sidecar has served a later PVC, so its cache has seen both deletions.
	s.bound = s.createAndFill("bound", class)
	return s
}

// createClaim creates the PVC that names the wanted volume, and returns its resource version.
func (s *rescue) createClaim() string {
	s.t.Helper()
	return s.Claim(s.t, fixture.Claim("rescue").Class(s.defaultClass()).Volume(s.wanted.pv.Name)).ResourceVersion
}

// endDelay makes both deletions due, as soon as the sidecar has to know of all that has happened.
func (s *rescue) endDelay() (due time.Time) {
	s.t.Helper()
	time.Sleep(trustedFor + time.Second)
	s.setDeleteDelay(s.defaultClass(), "1s")
	return time.Now()
}

// wantOnlyTheRescuedKept waits until the sidecar has seen the PVC, and has deleted the other volume.
func (s *rescue) wantOnlyTheRescuedKept(due time.Time) {
	s.t.Helper()
	s.awaitVerdict(s.wanted.pv.Name, mentioning("/rescue requests"))
	s.wantIntact(s.wanted)
	s.t.Logf("The sidecar named the PVC %.1f s after the deletion was due.", time.Since(due).Seconds())

	s.awaitOnlyPVs(s.wanted, s.bound)
	s.wantVolumeCount(2)
}

// wantWaitExplained checks that the wanted PV has an event about the check of the caches.
func (s *rescue) wantWaitExplained() {
	s.t.Helper()
	s.awaitVerdict(s.wanted.pv.Name, mentioning(checkOfTheCaches))
	s.wantIntact(s.wanted)
}

// An API server that is starting responds with 403 to everything, just when the caches are stale.
func TestRescueWhileTheAPIServerRestarts(t *testing.T) {
	t.Parallel()
	for name, loseWatch := range map[string]func(*rescue, *failingServer){
		"the watches end":       func(_ *rescue, server *failingServer) { server.cutWatches() },
		"a watch dies silently": func(s *rescue, _ *failingServer) { s.watchDied.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := newFailingServer(t)
			server.sparedWatch = "WATCH storageclasses" // It tells the sidecar that the delay has ended.
			s := prepareRescue(t, apiproxy.Hooks{Serve: server.serve})

			server.failWith(http.StatusForbidden)
			loseWatch(s, server)
			s.createClaim()
			due := s.endDelay()
			// Events are refused too, so only the attempt to write one shows that the sidecar has reacted.
			server.takeRequests()
			await.Until(t, "the sidecar tries to write an event", func() bool { return server.takeRequests().eventWrites() > 0 })
			server.repair()

			s.wantOnlyTheRescuedKept(due)
		})
	}
}

// lateBody is the body of a response that delivers nothing before a certain time.
type lateBody struct {
	io.ReadCloser
	request *http.Request
	until   time.Time
}

func (b lateBody) Read(p []byte) (int, error) {
	if !holdUntil(b.request, b.until) {
		return 0, context.Cause(b.request.Context())
	}
	return b.ReadCloser.Read(p)
}

// holdUntil holds a request up, and reports whether its client is still waiting.
func holdUntil(r *http.Request, until time.Time) bool {
	select {
	case <-r.Context().Done():
		return false
	case <-time.After(time.Until(until)):
		return true
	}
}

// expiredClaims imitates an API server that no longer has the changes of PVCs before a version, and
// that takes long for a new list.
type expiredClaims struct {
	oldestVersion atomic.Pointer[string]
	// listEnd returns when the lists are complete, counted from the first call.
	listEnd func() time.Time
}

func (e *expiredClaims) refuseWatch(w http.ResponseWriter, r *http.Request) (answered bool) {
	oldest := e.oldestVersion.Load()
	query := r.URL.Query()
	if oldest == nil || r.URL.Path != allPVCsPath || !query.Has("watch") || query.Has("sendInitialEvents") {
		return false
	}
	if order, err := resourceversion.CompareResourceVersion(query.Get("resourceVersion"), *oldest); err != nil || order >= 0 {
		return false
	}

	status := apierrors.NewResourceExpired("too old resource version").Status()
	status.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Status"}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(map[string]any{"type": watch.Error, "object": status}) // The client may have disconnected.
	return true
}

func (e *expiredClaims) delayList(response *http.Response) error {
	r := response.Request
	query := r.URL.Query()
	isPlainList := !query.Has("watch") && !query.Has("fieldSelector")
	isList := isPlainList || query.Has("sendInitialEvents")
	if e.oldestVersion.Load() != nil && r.URL.Path == allPVCsPath && isList {
		response.Body = lateBody{ReadCloser: response.Body, request: r, until: e.listEnd()}
	}
	return nil
}

func TestRescueWhileAnExpiredCacheListsSlowly(t *testing.T) {
	t.Parallel()
	for name, env := range map[string][]string{
		"a plain list": {"KUBE_FEATURE_WatchListClient=false"},
		// If the control plane has none, the sidecar tries one, and then sends a plain list.
		"a streaming list": nil,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := &expiredClaims{listEnd: sync.OnceValue(func() time.Time { return time.Now().Add(50 * time.Second) })}
			s := prepareRescue(t, apiproxy.Hooks{Request: server.refuseWatch, Response: server.delayList}, env...)

			s.watchDied.Store(true)
			server.oldestVersion.Store(new(s.createClaim()))
			due := s.endDelay()

			s.wantWaitExplained()
			s.wantOnlyTheRescuedKept(due)
		})
	}
}

// shortTimeoutOf returns the timeout of a watch with which the sidecar replays changes, or else zero.
// The watch of a cache lasts for minutes.
func shortTimeoutOf(r *http.Request) time.Duration {
	seconds, err := strconv.Atoi(r.URL.Query().Get("timeoutSeconds"))
	if err != nil || seconds >= 10 {
		return 0
	}
	return time.Duration(seconds) * time.Second
}

// The watch of the cache is dead, so only a short watch can show the sidecar that it lacks a PVC.
func TestRescueBehindTroubledShortWatches(t *testing.T) {
	t.Parallel()
	const troubledFor = 20 * time.Second

	// Each function changes the response to a short watch of PVCs, until the trouble ends.
	for name, trouble := range map[string]func(response *http.Response, end time.Time){
		"their events are late": func(response *http.Response, _ time.Time) {
			response.Body = lateBody{ReadCloser: response.Body, request: response.Request, until: time.Now().Add(troubledFor)}
		},
		"they are stuck until a proxy closes them": func(response *http.Response, end time.Time) {
			if time.Now().Before(end) {
				_ = response.Body.Close()
				response.Body = lateBody{ReadCloser: http.NoBody, request: response.Request, until: time.Now().Add(troubledFor)}
			}
		},
		"they time out before they begin": func(response *http.Response, end time.Time) {
			if time.Now().Before(end) {
				_ = response.Body.Close()
				response.Body = http.NoBody
				holdUntil(response.Request, time.Now().Add(shortTimeoutOf(response.Request)))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var isTroubled atomic.Bool
			end := sync.OnceValue(func() time.Time { return time.Now().Add(troubledFor) })
			s := prepareRescue(t, apiproxy.Hooks{Response: func(response *http.Response) error {
				if r := response.Request; isTroubled.Load() && r.URL.Path == allPVCsPath && shortTimeoutOf(r) > 0 {
					trouble(response, end())
				}
				return nil
			}})

			s.watchDied.Store(true)
			isTroubled.Store(true)
			s.createClaim()
			due := s.endDelay()

			s.wantWaitExplained()
			s.wantOnlyTheRescuedKept(due)
		})
	}
}
