package readbatch

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

func TestBurst(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		events string // a letter is an event for that object, a dot half of burstGap
		want   bool
	}{
		"no events":                            {"", false},
		"too few objects":                      {"abcdefg", false},
		"enough objects":                       {"abcdefgh", true},
		"claims one after the other":           {"aaAAaabbBBbbccCCccddDDddeeEEee", false},
		"objects that change seldom":           {"abcd..efgh", false},
		"any event continues a burst":          {"abcdefgh.a.a.a.", true},
		"a gap ends a burst":                   {"abcdefgh..", false},
		"one event does not start it again":    {"abcdefgh..i", false},
		"enough objects start it another time": {"abcdefgh..abcdefgh", true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var b burst
			now := time.Unix(1, 0)
			for _, event := range tc.events {
				if event == '.' {
					now = now.Add(burstGap / 2)
				} else {
					b.observe(string(event), now)
				}
			}
			if got := b.active(now); got != tc.want {
				t.Errorf("active is %v, want %v", got, tc.want)
			}
		})
	}
}

func startBurst(b *Batcher) {
	for i := range burstObjects {
		b.Observe(strconv.Itoa(i))
	}
}

func wantDuration(t *testing.T, what string, want time.Duration, f func()) {
	t.Helper()
	start := time.Now()
	f()
	if got := time.Since(start).Round(time.Millisecond); got != want {
		t.Errorf("%s took %s, want %s", what, got, want)
	}
}

func TestPauseFollowsRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := New()
		requests := func(latency time.Duration) {
			for range 10 * latencyWeight {
				end := b.beginRequest()
				time.Sleep(latency)
				end()
				end()
			}
		}
		requests(8 * time.Millisecond)
		wantDuration(t, "a pause without requests", maxPause, b.pause)
		time.AfterFunc(20*time.Millisecond, func() { b.beginRequest() })
		wantDuration(t, "a pause during which a request begins", 20*time.Millisecond, b.pause)
		wantDuration(t, "a pause with a request in flight", 6*time.Millisecond, b.pause)
		requests(time.Minute)
		wantDuration(t, "a pause with a slow API server", maxPause, b.pause)
	})
}

func TestSuspend(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := New()
		read := func() {
			startBurst(b)
			_, _ = io.ReadAll(b.inBatches(strings.NewReader("event"), largeWatchBatch, b.pause))
		}
		first, second := b.Suspend(), b.Suspend()
		first()
		time.Sleep(time.Second)
		wantDuration(t, "a read during an urgent request", 0, read)
		second()
		wantDuration(t, "a read just after it", 0, read)
		time.Sleep(maxPause)
		wantDuration(t, "a later read", maxPause, read)
	})
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestResponses(t *testing.T) {
	t.Parallel()
	const watch, list = "/claims?watch=true", "/claims"
	for name, tc := range map[string]struct {
		url          string
		burst, large bool
		proto        int
		wantInFlight int
		wantTime     time.Duration
	}{
		"a watch outside of a burst does not pause": {url: watch, proto: 2},
		"a watch pauses after each batch":           {url: watch, proto: 2, burst: true, wantTime: 3 * maxPause},
		"a watch does not pause while it has data":  {url: watch, proto: 2, burst: true, large: true},
		"a watch over HTTP/1 does not pause":        {url: watch, proto: 1, burst: true},
		"a list is in flight until it is read":      {url: list, proto: 2, burst: true, wantInFlight: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b, want := New(), "abc"
				source := iotest.OneByteReader(strings.NewReader(want))
				if tc.large {
					want = strings.Repeat("x", 10*bufferBytes)
					source = strings.NewReader(want)
				}
				if tc.burst {
					startBurst(b)
				}
				response, err := b.Wrap(roundTripper(func(*http.Request) (*http.Response, error) {
					return &http.Response{ProtoMajor: tc.proto, Body: io.NopCloser(source)}, nil
				})).RoundTrip(httptest.NewRequest(http.MethodGet, tc.url, nil))
				if err != nil || b.inFlight != tc.wantInFlight {
					t.Fatalf("error %v, %d requests in flight, want %d", err, b.inFlight, tc.wantInFlight)
				}
				wantDuration(t, "reading", tc.wantTime, func() {
					if got, err := io.ReadAll(iotest.OneByteReader(response.Body)); err != nil || string(got) != want {
						t.Errorf("read %d of %d bytes, error %v", len(got), len(want), err)
					}
				})
				if err := response.Body.Close(); err != nil || b.inFlight != 0 {
					t.Errorf("after Close: error %v, %d requests in flight", err, b.inFlight)
				}
			})
		})
	}
}

func TestFailedRequestEnds(t *testing.T) {
	t.Parallel()
	b := New()
	_, err := b.Wrap(roundTripper(func(*http.Request) (*http.Response, error) {
		return nil, net.ErrClosed
	})).RoundTrip(httptest.NewRequest(http.MethodPost, "/", nil))
	if !errors.Is(err, net.ErrClosed) || b.inFlight != 0 {
		t.Errorf("error %v, %d requests in flight", err, b.inFlight)
	}
}

// The echo of a single byte arrives after a pause. It must wake the reader, although the pause had raised the socket's low-water mark.
func TestConnectionDuringBurst(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		if server, err := listener.Accept(); err == nil {
			defer server.Close()
			_, _ = io.Copy(server, server)
		}
	}()
	b := New()
	c, err := b.Dial((&net.Dialer{}).DialContext)(t.Context(), "tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	for _, size := range []int{1, 1, 10*bufferBytes + 1, 1} {
		startBurst(b)
		want, got := bytes.Repeat([]byte{'x'}, size), make([]byte, size)
		time.AfterFunc(2*maxPause, func() { _, _ = c.Write(want) })
		if _, err := io.ReadFull(c, got); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("echo of %d bytes: error %v", size, err)
		}
	}
}
