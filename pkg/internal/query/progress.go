package query

import (
	"context"
	"io"
	"net/http/httptrace"
	"strings"
	"sync"
	"time"
)

const (
	// progressLine is short, because a line that wraps can't be removed with a carriage return.
	progressLine  = "Still reading..."
	progressDelay = 2 * time.Second
)

// ShowProgress prints a line on a terminal once the command has been reading for two seconds, using
// the returned context. The first write to o.Stderr removes that line for good, and so does stop,
// which must be called before any other output.
func (o *Base) ShowProgress(ctx context.Context) (_ context.Context, stop func()) {
	// With kubectl exec --tty, standard error ends up in the same stream as the JSON.
	forPeople := o.Output == OutputTable || o.Output == OutputWide
	showsOwnProgress := o.logs() || o.Own.Changed("until-yes")
	if !forPeople || showsOwnProgress || !isTerminal(o.Stderr) {
		return ctx, func() {}
	}

	p := &progress{terminal: o.Stderr}
	o.Stderr = p
	redirectLoggedErrors(p)

	// The delay begins with the first request, because a credential plugin may prompt until then.
	start := sync.OnceFunc(func() { time.AfterFunc(progressDelay, p.show) })
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GetConn: func(string) { start() }}), p.stop
}

// progress is a terminal that may show the progress line.
type progress struct {
	terminal io.Writer

	mu             sync.Mutex
	shown, stopped bool
}

func (p *progress) show() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.stopped {
		_, err := io.WriteString(p.terminal, progressLine)
		p.shown = err == nil
	}
}

func (p *progress) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.shown {
		// Spaces also work on terminals that don't know escape sequences.
		_, _ = io.WriteString(p.terminal, "\r"+strings.Repeat(" ", len(progressLine))+"\r")
	}
	p.shown, p.stopped = false, true
}

// Write implements io.Writer.
func (p *progress) Write(text []byte) (int, error) {
	p.stop()
	return p.terminal.Write(text)
}
