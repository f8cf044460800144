package query

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// This file shows a user at a terminal what a slow command is reading, and how much has arrived.

const (
	// progressDelay is how long a command reads before the line appears.
	progressDelay = 2 * time.Second
	// progressInterval is how often the amount in the line is updated.
	progressInterval = 250 * time.Millisecond
)

// progressKey is the key of a *progress in a context.
type progressKey struct{}

// ShowProgress keeps a line on a terminal up to date once the command has been reading for two seconds.
// The command must create its clients with the returned context, and must call stop before it prints
// anything except to o.Stderr.
func (o *Base) ShowProgress(ctx context.Context) (_ context.Context, stop func()) {
	// JSON and YAML get no progress line: with kubectl exec --tty, standard error ends up in the same
	// stream as the output.
	showsOwnProgress := o.isLoggingEnabled() || o.Own.Changed("until-yes")
	terminal := o.Stderr
	if !o.printsTable() || showsOwnProgress || !isTerminal(terminal) {
		return ctx, func() {}
	}

	p := newProgress(terminal, func() int { return terminalWidth(terminal) })
	o.Stderr = p
	redirectLoggedErrors(p)
	return context.WithValue(ctx, progressKey{}, p), p.stop
}

// progress draws the line. It is safe for concurrent use.
type progress struct {
	terminal io.Writer
	// width returns the terminal's number of columns, or 0 if that is unknown.
	width func() int
	// received counts the bytes of all responses, after decompression.
	received atomic.Int64

	mu sync.Mutex
	// open counts the unfinished requests for each resource.
	open map[string]int
	// pauses counts the reasons not to draw, such as a request that may be logging in.
	pauses int
	// since is when progressDelay began.
	since time.Time
	// hasSpoken means that the command has printed a message of its own. It may now be polling, so
	// the delay begins again whenever it sends a request while no other is open.
	hasSpoken bool
	// shown is the line that is on the terminal.
	shown string

	stopped chan struct{}
}

// newProgress returns a progress that draws until stop is called.
func newProgress(terminal io.Writer, width func() int) *progress {
	p := &progress{terminal: terminal, width: width, open: map[string]int{}, stopped: make(chan struct{})}
	go func() {
		for {
			select {
			case <-p.stopped:
				return
			case <-time.After(progressInterval):
				p.update(func() {})
			}
		}
	}()
	return p
}

// stop removes the line for good.
func (p *progress) stop() {
	p.pause(1)
	close(p.stopped)
}

func (p *progress) pause(delta int) {
	p.update(func() { p.pauses += delta })
}

// Write implements io.Writer. It removes the line before it writes the text.
func (p *progress) Write(text []byte) (n int, err error) {
	p.update(func() {
		p.draw("")
		p.since, p.hasSpoken = time.Now(), true
		n, err = p.terminal.Write(text)
	})
	return n, err
}

// update calls change with the lock held, and then brings the terminal up to date.
func (p *progress) update(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()

	change()
	if p.pauses > 0 || len(p.open) == 0 || time.Since(p.since) < progressDelay {
		p.draw("")
		return
	}

	line := fmt.Sprintf("%.1f MB received, waiting for %s",
		float64(p.received.Load())/1e6, strings.Join(slices.Sorted(maps.Keys(p.open)), ", "))
	// A line that wraps can't be removed with a carriage return.
	if width := p.width(); width > 0 && len(line) >= width {
		line = line[:width-1]
	}
	p.draw(line)
}

// draw replaces the line on the terminal. The caller must hold p.mu.
func (p *progress) draw(line string) {
	if line == p.shown {
		return
	}
	// Overwriting with spaces also works on terminals that don't know escape sequences.
	erase := ""
	if p.shown != "" {
		erase = "\r" + strings.Repeat(" ", len(p.shown)) + "\r"
	}
	_, _ = io.WriteString(p.terminal, erase+line)
	p.shown = line
}

// aroundLogin wraps the outside of client-go's authentication, and afterLogin its inside. While a request
// is between the two, in either direction, a credential plugin may be prompting the user, so the line is
// removed.
func (p *progress) aroundLogin(next http.RoundTripper) http.RoundTripper {
	return &wrapper{next: next, send: func(request *http.Request) (*http.Response, error) {
		p.pause(1)
		defer p.pause(-1)
		return next.RoundTrip(request)
	}}
}

// afterLogin records the requests and their responses. It must be used together with aroundLogin.
func (p *progress) afterLogin(next http.RoundTripper) http.RoundTripper {
	return &wrapper{next: next, send: func(request *http.Request) (*http.Response, error) {
		end := p.begin(resourceOf(request.URL.Path))
		p.pause(-1)
		response, err := next.RoundTrip(request)
		p.pause(1)
		if err != nil {
			end()
			return nil, err
		}
		response.Body = &countedBody{ReadCloser: response.Body, received: &p.received, end: end}
		return response, nil
	}}
}

// begin counts a request as open until end is first called.
func (p *progress) begin(resource string) (end func()) {
	p.update(func() {
		if p.since.IsZero() || p.hasSpoken && len(p.open) == 0 {
			p.since = time.Now()
		}
		p.open[resource]++
	})
	return sync.OnceFunc(func() {
		p.update(func() {
			if p.open[resource]--; p.open[resource] == 0 {
				delete(p.open, resource)
			}
		})
	})
}

// resourcePath matches the path of a request for objects. Its group is the resource.
var resourcePath = regexp.MustCompile(`/(?:api|apis/[^/]+)/v\w+(?:/namespaces/[^/]+)?/([a-z]+)`)

// resourceOf returns what a request with this path asks for.
func resourceOf(path string) string {
	if match := resourcePath.FindStringSubmatch(path); match != nil {
		return match[1]
	}
	return "the API server"
}

// countedBody is the body of a response. It counts its bytes, and calls end when it is closed.
type countedBody struct {
	io.ReadCloser
	received *atomic.Int64
	end      func()
}

// Read implements io.Reader.
func (b *countedBody) Read(buffer []byte) (int, error) {
	n, err := b.ReadCloser.Read(buffer)
	b.received.Add(int64(n))
	return n, err
}

// Close implements io.Closer.
func (b *countedBody) Close() error {
	b.end()
	return b.ReadCloser.Close()
}
