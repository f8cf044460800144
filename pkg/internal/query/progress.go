package query

import (
	"context"
	"io"
	"net/http/httptrace"
	"strings"
	"sync"
	"time"
)

// This file tells a user at a terminal that a slow command is still working.

const (
	// progressLine is short, because a line that wraps can't be removed with a carriage return.
	progressLine = "Still reading..."
	// progressDelay is the time from the first API request until the line appears.
	progressDelay = 2 * time.Second
)

// ShowProgress prints a line on a terminal once the command has been reading for two seconds. The
// command must make its requests with the returned context, and must call stop before it prints any
// other output. stop removes the line for good, and so does the first write to o.Stderr.
func (o *Base) ShowProgress(ctx context.Context) (_ context.Context, stop func()) {
	// JSON and YAML get no progress line: with kubectl exec --tty, standard error ends up in the same
	// stream as the output.
	showsOwnProgress := o.isLoggingEnabled() || o.Own.Changed("until-yes")
	if !o.printsTable() || showsOwnProgress || !isTerminal(o.Stderr) {
		return ctx, func() {}
	}

	writer := &progressWriter{terminal: o.Stderr}
	o.Stderr = writer
	redirectLoggedErrors(writer)

	// The delay begins with the first request, because a credential plugin may prompt until then.
	startTimer := sync.OnceFunc(func() { time.AfterFunc(progressDelay, writer.show) })
	trace := &httptrace.ClientTrace{GetConn: func(string) { startTimer() }}
	return httptrace.WithClientTrace(ctx, trace), writer.stop
}

// progressWriter writes to a terminal that may show the progress line, and removes that line first.
type progressWriter struct {
	terminal io.Writer

	mu sync.Mutex
	// shown means that the line is on the terminal.
	shown bool
	// stopped means that the line must not appear anymore.
	stopped bool
}

// show prints the progress line, unless stop was called.
func (w *progressWriter) show() {
	w.mu.Lock()
	defer w.mu.Unlock()

	if !w.stopped {
		_, err := io.WriteString(w.terminal, progressLine)
		w.shown = err == nil
	}
}

// stop removes the progress line, and keeps it from appearing later.
func (w *progressWriter) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.shown {
		// Overwriting with spaces also works on terminals that don't know escape sequences.
		_, _ = io.WriteString(w.terminal, "\r"+strings.Repeat(" ", len(progressLine))+"\r")
	}
	w.shown = false
	w.stopped = true
}

// Write implements io.Writer.
func (w *progressWriter) Write(text []byte) (int, error) {
	w.stop()
	return w.terminal.Write(text)
}
