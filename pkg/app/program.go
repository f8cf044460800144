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

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

const (
	exitOK    = 0
	exitError = 1
	exitUsage = 2
)

// program holds what Main takes from the operating system, such as the arguments and the output
// streams, so that tests can replace it.
type program struct {
	args   []string
	stdout io.Writer
	stderr io.Writer
	getenv func(string) string
	// accountDir is the directory with the service account's files.
	accountDir string
	// terminationLog is the file from which the kubelet reads the container's termination message.
	terminationLog string
	version        string
	// run runs the sidecar until its context ends.
	run func(context.Context, *options.Options) error
	// exit ends the process when a second signal arrives during shutdown.
	exit func(code int)
}

// serve implements the run command. It runs the sidecar until a signal arrives or a part fails, and
// returns the exit code.
func (p *program) serve(o *options.Options) int {
	defer logs.FlushLogs()
	logger, err := setUp(o)
	if err != nil {
		for line := range strings.SplitSeq(err.Error(), "\n") {
			logger.Error(errors.New(line), "Invalid configuration")
		}
		p.writeTerminationMessage(err)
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
		p.writeTerminationMessage(err)
		return exitError
	}
	logger.Info("Stopped")
	return exitOK
}

// setUp validates the options, and configures logging and the Go runtime. It joins all errors.
func setUp(o *options.Options) (klog.Logger, error) {
	warnings, allErrs := o.Validate()
	// An invalid logging configuration is not applied. Validate has already reported it.
	if len(logsapi.Validate(o.Logging, nil, nil)) == 0 {
		if err := logsapi.ValidateAndApply(o.Logging, nil); err != nil {
			allErrs = errors.Join(allErrs, fmt.Errorf("logging configuration: %w", err))
		}
	}

	logger := klog.Background()
	logger.Info("Version", "version", o.Version)
	logger.Info("Options", "given", o.Given())
	logWarnings(logger, warnings)
	if allErrs == nil {
		setUpRuntime(logger, o)
	}
	return logger, allErrs
}

// printError writes err to stderr, and uses page, which must be empty, to format it. Each line begins
// with the command's name, unless the line suggests another command to run.
func (p *program) printError(page *query.Page, command string, err error) {
	for line := range strings.SplitSeq(err.Error(), "\n") {
		if query.HasCommand(line) { // Textf, unlike Linef, puts the suggested command on its own line.
			page.Textf("%s", line)
		} else {
			page.Linef("%s: %s", command, line)
		}
	}
	fmt.Fprint(p.stderr, page.String())
}

// writeTerminationMessage writes err to the container's termination log. A failure is only logged,
// because that file doesn't exist outside a container.
func (p *program) writeTerminationMessage(err error) {
	if err := process.WriteTermination(p.terminationLog, err.Error()); err != nil {
		klog.Background().V(4).Info("Cannot write the termination message", "reason", err.Error())
	}
}

// displayName returns the program's name as a user types it. For a file that is named like a plugin,
// that is for example "kubectl csi-provisioner".
func displayName(file string) string {
	name := filepath.Base(file)
	if !isPlugin(file) {
		return name
	}
	client, plugin, _ := strings.Cut(strings.TrimSuffix(name, ".exe"), "-")
	return client + " " + strings.ReplaceAll(plugin, "_", "-")
}

// isPlugin reports whether the program was called as a plugin of kubectl, or of OpenShift's oc.
func isPlugin(file string) bool {
	name := filepath.Base(file)
	return strings.HasPrefix(name, "kubectl-") || strings.HasPrefix(name, "oc-csi_provisioner")
}

// invocation returns how a suggested command should call this program. Unless the program is a kubectl
// plugin, the result keeps the file's directory, because that directory may not be in PATH.
func invocation(file string) string {
	if isPlugin(file) {
		return displayName(file)
	}

	// On Windows, use forward slashes, because the shells there quote backslashes in different ways.
	// The path must then be absolute, because cmd takes the slash in ./name for the start of an option.
	hasBackslashes := filepath.ToSlash(file) != file
	if absolute, err := filepath.Abs(file); hasBackslashes && err == nil {
		file = filepath.ToSlash(absolute)
	}
	return hint.Word(file)
}
