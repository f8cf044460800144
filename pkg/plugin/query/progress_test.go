package query

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// screen is a terminal that knows carriage returns and newlines.
type screen struct {
	t        *testing.T
	progress *progress
	written  strings.Builder
}

func newScreen(t *testing.T, width int) *screen {
	s := &screen{t: t}
	s.progress = newProgress(&s.written, func() int { return width })
	return s
}

// expectAfter lets time pass, and then compares what the user sees.
func (s *screen) expectAfter(wait time.Duration, want string) {
	s.t.Helper()
	time.Sleep(wait)
	synctest.Wait()
	s.progress.mu.Lock()
	defer s.progress.mu.Unlock()

	var lines []string
	for line := range strings.SplitSeq(s.written.String(), "\n") {
		visible := ""
		for text := range strings.SplitSeq(line, "\r") {
			visible = text + visible[min(len(text), len(visible)):]
		}
		lines = append(lines, strings.TrimRight(visible, " "))
	}
	if got := strings.Join(lines, "\n"); got != want {
		s.t.Errorf("the screen shows %q, want %q", got, want)
	}
}

// request sends a request, and returns the server's end of the response. It calls before and after where
// client-go runs a credential plugin: before the request, and after a response with the status 401.
func (s *screen) request(path string, before, after func()) io.WriteCloser {
	body, server := io.Pipe()
	inner := s.progress.afterLogin(&wrapper{send: func(*http.Request) (*http.Response, error) {
		return &http.Response{Body: body}, nil
	}})
	outer := s.progress.aroundLogin(&wrapper{send: func(r *http.Request) (*http.Response, error) {
		before()
		defer after()
		return inner.RoundTrip(r)
	}})
	go func() {
		response, _ := outer.RoundTrip(httptest.NewRequestWithContext(s.t.Context(), http.MethodGet, path, nil))
		defer response.Body.Close()
		_, _ = io.Copy(io.Discard, response.Body)
	}()
	return server
}

func (s *screen) get(path string) io.WriteCloser { return s.request(path, func() {}, func() {}) }

func TestProgressFollowsTheReads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newScreen(t, 0)
		volumes, pods := s.get("/api/v1/persistentvolumes"), s.get("/api/v1/namespaces/shop/pods")
		s.expectAfter(time.Second, "")
		s.expectAfter(time.Second, "0.0 MB received, waiting for persistentvolumes, pods")

		_, _ = volumes.Write(make([]byte, 1_500_000))
		s.expectAfter(time.Second, "1.5 MB received, waiting for persistentvolumes, pods")
		_ = volumes.Close()
		s.expectAfter(0, "1.5 MB received, waiting for pods")

		s.progress.stop()
		s.expectAfter(time.Second, "")
		_ = pods.Close()
	})
}

func TestProgressFitsTheTerminal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newScreen(t, 16)
		defer s.progress.stop()
		defer s.get("/version").Close()
		s.expectAfter(progressDelay, "0.0 MB received")
	})
}

// A token can expire while another request is still downloading.
func TestProgressLeavesTheTerminalToALogin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newScreen(t, 0)
		defer s.progress.stop()
		defer s.get("/api/v1/pods").Close()
		const line = "0.0 MB received, waiting for pods"
		s.expectAfter(progressDelay, line)

		login, nothing := func() { time.Sleep(40 * time.Second) }, func() {}
		for _, hooks := range [][2]func(){{login, nothing}, {nothing, login}} {
			response := s.request("/api/v1/pods", hooks[0], hooks[1])
			s.expectAfter(0, "")
			s.expectAfter(39*time.Second, "")
			s.expectAfter(time.Second, line)
			_ = response.Close()
		}
	})
}

func TestProgressAfterAMessageShowsOnlySlowReads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newScreen(t, 0)
		defer s.progress.stop()
		list := s.get("/api/v1/pods")
		s.expectAfter(progressDelay, "0.0 MB received, waiting for pods")
		_, _ = io.WriteString(s.progress, "Waiting\n")
		_ = list.Close()

		for range 5 {
			s.expectAfter(time.Second, "Waiting\n")
			poll := s.get("/api/v1/pods")
			s.expectAfter(time.Second, "Waiting\n")
			_ = poll.Close()
		}

		synctest.Wait()
		defer s.get("/api/v1/events").Close()
		s.expectAfter(progressDelay, "Waiting\n0.0 MB received, waiting for events")
	})
}

func TestResourceOfAPath(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]string{
		"/api/v1/namespaces/shop":                     "namespaces",
		"/api/v1/namespaces/shop/pods/web/log":        "pods",
		"/apis/storage.k8s.io/v1beta1/storageclasses": "storageclasses",
		"/gateway/c-1/api/v1/nodes":                   "nodes",
		"/apis/storage.k8s.io/v1":                     "the API server",
	} {
		if got := resourceOf(path); got != want {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
}
