package app

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"k8s.io/component-base/logs"
	logsapi "k8s.io/component-base/logs/api/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
)

const (
	exitOK    = 0
	exitError = 1
	exitUsage = 2
)

// program is the process with its environment, which tests replace.
type program struct {
	args           []string
	stdout, stderr io.Writer
	getenv         func(string) string
	accountDir     string // of the service account
	terminationLog string // file that the kubelet reads
	version        string
	run            func(context.Context, *options.Options) error
	exit           func(code int) // ends the process at the second signal
}

// serve is the command run. It returns the exit code.
func (p *program) serve(o *options.Options) int {
	defer logs.FlushLogs()
	logger, err := setUp(o)
	if err != nil {
		for line := range strings.SplitSeq(err.Error(), "\n") {
			logger.Error(errors.New(line), "Invalid configuration")
		}
		p.terminationMessage(err)
		return exitError
	}
	ctx, cancel := process.Signals(klog.NewContext(context.Background(), logger), func(s os.Signal) {
		logger.Error(nil, "Second signal, exiting immediately", "signal", s.String())
		logs.FlushLogs()
		p.exit(exitError)
	})
	defer cancel()
	if err := p.run(ctx, o); err != nil {
		logger.Error(err, "Ending")
		p.terminationMessage(err)
		return exitError
	}
	logger.Info("Stopped")
	return exitOK
}

// setUp configures logging and the Go runtime. The error joins all errors of flags and environment.
func setUp(o *options.Options) (klog.Logger, error) {
	warnings, problem := o.Validate()
	// Validate has reported a wrong logging configuration, which is not applied.
	if len(logsapi.Validate(o.Logging, nil, nil)) == 0 {
		if err := logsapi.ValidateAndApply(o.Logging, nil); err != nil {
			problem = errors.Join(problem, fmt.Errorf("logging configuration: %w", err))
		}
	}
	logger := klog.Background()
	logger.Info("Version", "version", o.Version)
	logger.Info("Options", "given", o.Given())
	logWarnings(logger, warnings)
	if problem == nil {
		setUpRuntime(logger, o)
	}
	return logger, problem
}

// printError prints an error on an empty page, with the name of the command before each line.
func (p *program) printError(page *query.Page, command string, err error) {
	for line := range strings.SplitSeq(err.Error(), "\n") {
		if query.HasCommand(line) { // Only a paragraph gives a command a line of its own.
			page.Textf("%s", line)
		} else {
			page.Linef("%s: %s", command, line)
		}
	}
	fmt.Fprint(p.stderr, page.String())
}

// terminationMessage writes err to the termination log of the container. Outside of a container there is none.
func (p *program) terminationMessage(err error) {
	if err := process.WriteTermination(p.terminationLog, err.Error()); err != nil {
		klog.Background().V(4).Info("Cannot write the termination message", "reason", err.Error())
	}
}

// displayName returns the name by which the program was called: that of its file, or "kubectl" with that of the plugin.
func displayName(file string) string {
	name := filepath.Base(file)
	if plugin, ok := strings.CutPrefix(name, "kubectl-"); ok {
		return "kubectl " + strings.ReplaceAll(strings.TrimSuffix(plugin, ".exe"), "_", "-")
	}
	return name
}

// isPlugin reports whether the program was called as a plugin of kubectl.
func isPlugin(file string) bool { return strings.HasPrefix(displayName(file), "kubectl ") }

// invocation returns how a printed command runs this program. It keeps a path, because the file may not be in the PATH.
func invocation(file string) string {
	if isPlugin(file) {
		return displayName(file)
	}

	// No way to quote a backslash suits all the shells of Windows. With forward slashes the path must
	// be absolute, because cmd takes the slash in ./name for the start of an option.
	hasBackslashes := filepath.ToSlash(file) != file
	if absolute, err := filepath.Abs(file); hasBackslashes && err == nil {
		file = filepath.ToSlash(absolute)
	}
	return hint.Word(file)
}
