package query

import (
	"context"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	logsapi "k8s.io/component-base/logs/api/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// DefaultWait is the usual default of --wait. It leaves time for a login in a browser, and for the lists
// of a large cluster over a slow link.
const DefaultWait = 5 * time.Minute

// Command is a command that prints an answer and exits, such as explain or check.
type Command interface {
	// Shared returns the options that all such commands have.
	Shared() *Base
	// ValidateArgs adds the errors of the command line to the findings.
	ValidateArgs(f *options.Findings)
	// Answer returns the output, which is printed even if there is an error.
	Answer(ctx context.Context) (Answer, error)
}

// Base has the options that every Command has: the flags of the sidecar, which a command accepts too,
// and the flags that select the cluster and the output.
type Base struct {
	*options.Options

	// Name is the name of the command, such as "explain".
	Name string
	// Short is the description of the command in the list of commands.
	Short string
	// Long is the description of the command in its own help.
	Long string
	// Program is the name by which the user has called this program.
	Program string
	// Args are the positional arguments.
	Args []string
	// Stderr receives messages about progress.
	Stderr io.Writer
	// Output is the value of --output.
	Output string
	// Wait is the value of --wait, the timeout of the whole command.
	Wait time.Duration
	// Own has the flags of the command itself, as opposed to those of the sidecar.
	Own *pflag.FlagSet

	// Driver is the value of --driver, which names a driver whose socket cannot be reached.
	Driver string
	// capabilities is the value of --capabilities, which describes that driver.
	capabilities []string

	// BesideSidecar means that Options are those of a sidecar that runs in this container.
	// AdoptProcess sets it.
	BesideSidecar bool
	// ListsNames offers --output=name. It must be set before AddShared is called.
	ListsNames bool
	// Completions provide shell completion. The key is the name of a flag, or Arguments.
	Completions map[string]Completion

	// overrideFlags are those of Own that client-go defines, such as --server and --token.
	overrideFlags []*pflag.Flag
	// connectionBeforeAdoption has the user's connection flags, which AdoptProcess saves before it
	// replaces Options.
	connectionBeforeAdoption connectionFlags
}

// NewBase returns the options of a command that has no flags yet. wait is the default of --wait.
func NewBase(o *options.Options, wait time.Duration, command, short, long string) Base {
	own := pflag.NewFlagSet(command, pflag.ContinueOnError)
	own.SortFlags = false
	return Base{
		Options: o,
		Name:    command,
		Short:   short,
		Long:    long,
		Wait:    wait,
		Own:     own,
	}
}

// Shared implements Command.
func (o *Base) Shared() *Base {
	return o
}

// AddShared adds the flags that every Command has.
func (o *Base) AddShared() {
	o.Own.StringVarP(&o.Output, "output", "o", OutputTable,
		"Output format. One of: "+strings.Join(o.outputFormats(), ", ")+". The wide table has all details.")
	o.Own.DurationVar(&o.Wait, "wait", o.Wait,
		"Timeout of the command, including a login. It waits at most 5s for the driver.")
	o.addConnectionFlags()
}

// AddDriver adds --driver, which names a driver whose socket cannot be reached.
func (o *Base) AddDriver() {
	o.Own.StringVar(&o.Driver, "driver", "",
		"`Name` of the driver, if its socket cannot be reached. --csi-address is then ignored.")
}

// AddCapabilities adds --capabilities, which describes the driver that --driver names.
func (o *Base) AddCapabilities() {
	o.Own.StringSliceVar(&o.capabilities, "capabilities", nil,
		"With --driver, the driver's capabilities as the CSI specification names them, "+
			"such as CREATE_DELETE_VOLUME,CLONE_VOLUME,VOLUME_ACCESSIBILITY_CONSTRAINTS. "+
			"Any controller capability implies CONTROLLER_SERVICE.")
}

// ValidateShared checks the flags that AddShared and AddCapabilities have added.
func (o *Base) ValidateShared(findings *options.Findings) {
	if !slices.Contains(o.outputFormats(), o.Output) {
		findings.Errorf("--output must be one of %s, got %q", strings.Join(o.outputFormats(), ", "), o.Output)
	}

	findings.Positive("wait", o.Wait)
	o.validateConnection(findings)

	if o.Own.Changed("capabilities") && o.Driver == "" {
		findings.Errorf("--capabilities needs --driver")
	}
	if _, err := IdentityOf(o.Driver, o.capabilities); err != nil {
		findings.Errorf("--capabilities: %w", err)
	}
}

// ValidateArgs implements Command for a command that takes no positional arguments.
func (o *Base) ValidateArgs(findings *options.Findings) {
	if len(o.Args) > 0 {
		findings.Errorf("%s takes no arguments: remove %q, or run explain for one object", o.Name, o.Args)
	}
	o.ValidateSidecar(findings)
}

// ValidateSidecar checks the flags of the sidecar. It first turns off capacity tracking and node
// cleanup, which do not affect an answer and would need environment variables of the sidecar's pod.
func (o *Base) ValidateSidecar(findings *options.Findings) {
	o.Capacity.Enabled = false
	o.Node.Cleanup = false

	warnings, err := o.Validate()
	findings.Warnings = append(findings.Warnings, warnings...)
	if err != nil {
		findings.Errs = append(findings.Errs, err)
	}
}

// AdoptProcess replaces Options with those of the sidecar that runs in this container, if there is
// one. Flags that the user gave override the sidecar's. The environment needs no change, because the
// command already has that of the container.
func (o *Base) AdoptProcess() {
	if !o.Environment.InCluster || o.Driver != "" {
		return
	}

	// The arguments of a running process have no unresolved references to variables.
	noneUnresolved := func(string) error { return nil }
	for _, args := range locate.Processes("/proc") {
		sidecar, err := o.OfArguments(args, o.Environment, noneUnresolved)
		if err != nil {
			continue // The process is not the sidecar, but a command like this one.
		}

		o.connectionBeforeAdoption = o.givenConnection()
		o.AdoptCluster(args)
		sidecar.ConnectAs(o.Options)
		sidecar.Adopted = true
		o.Options = sidecar.Options
		o.BesideSidecar = true
		return
	}
}

// isLoggingEnabled reports whether the user has asked for a log with -v or --vmodule.
func (o *Base) isLoggingEnabled() bool {
	return o.Logging.Verbosity > 0 || len(o.Logging.VModule) > 0
}

// StartLog sends the log to standard error if -v or --vmodule is set, and otherwise discards it.
func (o *Base) StartLog() (klog.Logger, error) {
	if !o.isLoggingEnabled() {
		klog.LogToStderr(false)
		klog.SetOutput(io.Discard)
		return klog.Background(), nil
	}

	if err := logsapi.ValidateAndApply(o.Logging, nil); err != nil {
		return klog.Background(), fmt.Errorf("logging configuration: %w", err)
	}
	return klog.Background(), nil
}

// redirectLoggedErrors sends the errors that client-go logs to w. klog would otherwise write them
// directly to standard error, even if the log is discarded.
func redirectLoggedErrors(w io.Writer) {
	var flags flag.FlagSet
	klog.InitFlags(&flags)
	_ = flags.Set("stderrthreshold", "FATAL") // The name and the value are valid.
	klog.SetOutputBySeverity("ERROR", w)
}
