package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Command describes the program that StartProcess starts.
type Command struct {
	// Name is used in errors. Required.
	Name string
	// Path is the file of the program. Required.
	Path string
	// Args are the arguments, without the name of the program.
	Args []string
	// Env is added to the environment of this process and overrides it.
	Env []string
	// Dir is the working directory. Default: that of this process.
	Dir string
	// LogFile is the file to which stdout and stderr are appended. Required.
	LogFile string
}

// Process is a child process, running or ended. Its methods are safe for concurrent use.
type Process struct {
	command Command
	cmd     *exec.Cmd
	done    chan struct{}
	err     error // of cmd.Wait; valid after done is closed
}

// StartProcess starts a child process. On Linux, the kernel kills the child when this process ends for any reason. The
// child gets no signals from the terminal: on Ctrl-C, this process can stop its children in order.
func StartProcess(command Command) (*Process, error) {
	log, err := os.OpenFile(command.LogFile, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return nil, fmt.Errorf("start %s: open its log: %w", command.Name, err)
	}
	defer log.Close() // the child has its own file descriptor
	cmd := exec.Command(command.Path, command.Args...)
	cmd.Env = append(os.Environ(), command.Env...)
	cmd.Dir = command.Dir
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = childAttributes()
	started := make(chan error)
	forks() <- func() { started <- cmd.Start() }
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", command.Name, err)
	}
	p := &Process{command: command, cmd: cmd, done: make(chan struct{})}
	go func() {
		p.err = cmd.Wait()
		close(p.done)
	}()
	return p, nil
}

// forks returns the queue of the thread that starts all children. The kernel kills a child when the thread that started
// it ends, so this thread must never end.
var forks = sync.OnceValue(func() chan<- func() {
	queue := make(chan func())
	go func() {
		runtime.LockOSThread()
		for start := range queue {
			start()
		}
	}()
	return queue
})

// PID returns the process ID of the child.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Done returns a channel that is closed when the child has ended.
func (p *Process) Done() <-chan struct{} { return p.done }

// Running reports whether the child is running.
func (p *Process) Running() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// Wait waits until the child has ended and returns its exit code, or -1 if it was killed by a signal. If ctx ends
// first, Wait returns an error and the child keeps running.
func (p *Process) Wait(ctx context.Context) (exitCode int, err error) {
	select {
	case <-p.done:
		return p.cmd.ProcessState.ExitCode(), nil
	case <-ctx.Done():
		return 0, fmt.Errorf("wait for %s: %w", p.command.Name, context.Cause(ctx))
	}
}

// Signal sends a signal. It returns no error if the child has ended.
func (p *Process) Signal(signal os.Signal) error {
	if err := p.cmd.Process.Signal(signal); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("signal %s: %w", p.command.Name, err)
	}
	return nil
}

// Stop sends SIGTERM, waits up to grace and then kills the child. If grace is zero, it kills the child immediately. It
// returns the exit code when the child has ended.
func (p *Process) Stop(grace time.Duration) (exitCode int) {
	if grace > 0 {
		_ = p.Signal(syscall.SIGTERM) // if this fails, Kill below ends the child
		select {
		case <-p.done:
		case <-time.After(grace):
		}
	}
	if p.Running() {
		_ = p.cmd.Process.Kill() // fails only if the child has ended
	}
	<-p.done
	return p.cmd.ProcessState.ExitCode()
}

// Log returns the output of the child, or an empty string if the log file cannot be read.
func (p *Process) Log() string {
	text, err := os.ReadFile(p.command.LogFile)
	if err != nil {
		return ""
	}
	return string(text)
}

// tail returns the end of the log for error messages.
func (p *Process) tail() string {
	const size = 3000
	file, err := os.Open(p.command.LogFile)
	if err != nil {
		return err.Error()
	}
	defer file.Close()
	if info, err := file.Stat(); err == nil && info.Size() > size {
		if _, err := file.Seek(-size, io.SeekEnd); err != nil {
			return err.Error()
		}
	}
	text, err := io.ReadAll(file)
	if err != nil {
		return err.Error()
	}
	return strings.TrimSpace(string(text))
}

// errEnded means that a child ended before it was ready, for example because its port was taken.
var errEnded = errors.New("ended before it was ready")

// ending returns an error that describes how the child ended. The child must have ended.
func (p *Process) ending() error {
	if p.err != nil {
		return p.err
	}
	return errors.New("exit status 0")
}

// WaitReady calls ready until it returns nil. If the child or ctx ends first, WaitReady returns an error with the last
// result of ready and the end of the log.
func (p *Process) WaitReady(ctx context.Context, ready func(context.Context) error) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		last := ready(ctx)
		if last == nil {
			return nil
		}
		select {
		case <-p.done:
			return fmt.Errorf("%s %w (%w); the end of %s:\n%s", p.command.Name, errEnded, p.ending(), p.command.LogFile, p.tail())
		case <-ctx.Done():
			return fmt.Errorf("%s is not ready: %w (%w); the end of %s:\n%s", p.command.Name, context.Cause(ctx), last, p.command.LogFile, p.tail())
		case <-tick.C:
		}
	}
}
