// Package console runs the numbered steps of a program that a person watches, such as the demo, and handles Ctrl-C.
package console

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Console prints what a program does. Its methods are safe for concurrent use.
type Console struct {
	begin time.Time

	mu  sync.Mutex
	out io.Writer // guarded by mu
}

// New returns a Console whose clock starts now.
func New(out io.Writer) *Console { return &Console{begin: time.Now(), out: out} }

// Step is a numbered part of a program.
type Step struct {
	Title string
	Do    func(context.Context) error
}

// Run runs the steps until one fails.
func (c *Console) Run(ctx context.Context, steps []Step) error {
	for i, step := range steps {
		c.Printf("\n%d. %s\n", i+1, step.Title)
		if err := step.Do(ctx); err != nil {
			return fmt.Errorf("%s: %w", step.Title, err)
		}
	}
	return nil
}

// Printf prints text as it is.
func (c *Console) Printf(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fmt.Fprintf(c.out, format, args...)
}

// Logf prints a line with the time since the start.
func (c *Console) Logf(format string, args ...any) {
	c.Printf("   %6.1fs  %s\n", time.Since(c.begin).Seconds(), fmt.Sprintf(format, args...))
}

// Indentf prints a line like Logf, but without the time and without trailing spaces.
func (c *Console) Indentf(format string, args ...any) {
	c.Printf("%s\n", strings.TrimRight("            "+fmt.Sprintf(format, args...), " \n"))
}

// Main calls run with a context that Ctrl-C ends, and returns the exit code. run must stop what it has started.
func Main(program string, run func(context.Context) error) int {
	ctx, release := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer release()
	context.AfterFunc(ctx, release) // A second Ctrl-C ends the program at once; the kernel ends its children then.
	err := run(ctx)
	switch {
	case err == nil:
		return 0
	case ctx.Err() != nil: // The error is a consequence of the interruption.
		fmt.Fprintln(os.Stderr, "Interrupted; all that was started has been stopped.")
		return 130
	default:
		fmt.Fprintf(os.Stderr, "%s: %v\n", program, err)
		return 1
	}
}
