package apiproxy

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// Request is a request that Measure has forwarded.
type Request struct {
	// RoundTrip is the number of the round trip in which it was sent. The first is 1.
	RoundTrip int
	Method    string
	// URI is the path with its query.
	URI string
	// Bytes is the size of the response's body as the API server has sent it, which may be compressed.
	Bytes int
}

// Traffic is what a program has exchanged with the API server.
type Traffic struct {
	// Requests are in the order of their arrival.
	Requests []Request
	// RoundTrips is how often the program has waited for the API server.
	RoundTrips int
	// Bytes is the sum of the requests' Bytes.
	Bytes int
	// PeakMemory is the program's largest resident size in bytes, as last seen. It is 0 except on Linux.
	PeakMemory int
}

// String lists the requests.
func (t Traffic) String() string {
	var b strings.Builder
	for _, r := range t.Requests {
		fmt.Fprintf(&b, "%3d %8d B %s %s\n", r.RoundTrip, r.Bytes, r.Method, r.URI)
	}
	return b.String()
}

const (
	pollInterval = 5 * time.Millisecond
	// idlePolls must span more time than the short sleeps of a program that polls its own caches.
	idlePolls = 12
)

// Measure runs a command with the added flag --kubeconfig, and counts its sequential round trips. The
// error is that of the command.
//
// A fixed delay would count too many on a loaded machine. So the requests are held until the program
// can do nothing more without a response, and are then forwarded together, as one round trip.
func Measure(tb testing.TB, kubeconfig string, command *exec.Cmd) (Traffic, error) {
	tb.Helper()
	m := &meter{gate: make(chan struct{})}
	command.Args = append(command.Args, "--kubeconfig="+Start(tb, kubeconfig, Hooks{Serve: m.serve}))
	if err := command.Start(); err != nil {
		return Traffic{}, err
	}
	exited := make(chan error)
	go func() { exited <- command.Wait() }()

	process := fmt.Sprint("/proc/", command.Process.Pid)
	peakMemory := 0
	for {
		select {
		case err := <-exited:
			traffic := m.traffic()
			traffic.PeakMemory = peakMemory
			return traffic, err
		case <-time.After(pollInterval):
			peakMemory = max(peakMemory, peakMemoryOf(process))
			m.poll(isRunnable(process))
		}
	}
}

// meter lets requests pass in rounds.
type meter struct {
	mu       sync.Mutex
	requests []*Request
	rounds   int
	// gate is closed to begin the next round, for which held requests wait.
	gate chan struct{}
	held int
	// unanswered counts the requests of the current round that the program may be waiting for.
	unanswered int
	// idle counts the polls since the last sign of activity.
	idle int
}

func (m *meter) locked(do func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	do()
}

func (m *meter) serve(w http.ResponseWriter, r *http.Request, forward http.Handler) {
	request := &Request{Method: r.Method, URI: r.URL.RequestURI()}
	var gate chan struct{}
	m.locked(func() {
		request.RoundTrip = m.rounds + 1
		m.requests = append(m.requests, request)
		m.held++
		m.idle = 0
		gate = m.gate
	})
	answered := sync.OnceFunc(func() { m.locked(func() { m.unanswered-- }) })
	defer answered()
	select {
	case <-gate:
	case <-r.Context().Done():
		return
	}

	// A watch never ends. A streaming list counts as answered when its objects begin to arrive.
	query := r.URL.Query()
	isWatch := query.Get("watch") == "true"
	if isWatch && !query.Has("sendInitialEvents") {
		answered()
	}
	forward.ServeHTTP(countingWriter{w, func(n int) {
		m.locked(func() {
			request.Bytes += n
			m.idle = 0
		})
		if isWatch {
			answered()
		}
	}}, r)
}

// poll begins the next round if the program has been idle for long enough.
func (m *meter) poll(isBusy bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.idle++
	if isBusy || m.unanswered > 0 {
		m.idle = 0
	}
	if m.idle < idlePolls || m.held == 0 {
		return
	}
	close(m.gate)
	m.gate = make(chan struct{})
	m.rounds++
	m.unanswered += m.held
	m.held = 0
}

// traffic leaves out the requests that are still held, because the program hasn't waited for them.
func (m *meter) traffic() Traffic {
	m.mu.Lock()
	defer m.mu.Unlock()
	traffic := Traffic{RoundTrips: m.rounds}
	for _, request := range m.requests {
		if request.RoundTrip <= m.rounds {
			traffic.Requests = append(traffic.Requests, *request)
			traffic.Bytes += request.Bytes
		}
	}
	return traffic
}

type countingWriter struct {
	http.ResponseWriter
	count func(bytes int)
}

func (w countingWriter) Write(p []byte) (int, error) {
	w.count(len(p))
	return w.ResponseWriter.Write(p)
}

// Unwrap lets the proxy flush the events of a watch.
func (w countingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// isRunnable reports whether a thread of the process runs, or waits for a CPU or a disk. Without the
// /proc of Linux it is false, and only time tells that a program is idle.
func isRunnable(process string) bool {
	threads, _ := filepath.Glob(process + "/task/*/stat") // The pattern is valid.
	for _, thread := range threads {
		stat, _ := os.ReadFile(thread) // The thread may have ended.
		if bytes.Contains(stat, []byte(") R ")) || bytes.Contains(stat, []byte(") D ")) {
			return true
		}
	}
	return false
}

var peakMemoryLine = regexp.MustCompile(`VmHWM:\s*(\d+) kB`)

// peakMemoryOf is needed because the resource usage of a child includes the memory of its parent.
func peakMemoryOf(process string) int {
	status, _ := os.ReadFile(process + "/status") // The process may have ended.
	match := peakMemoryLine.FindSubmatch(status)
	if match == nil {
		return 0
	}
	kibibytes, _ := strconv.Atoi(string(match[1])) // These are digits.
	return kibibytes << 10
}
