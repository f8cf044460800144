package query

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/client-go/tools/clientcmd"
	logsapi "k8s.io/component-base/logs/api/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
)

// Base has the flags that commands like explain and check have beside those of the sidecar. Such a command prints an
// answer and ends.
type Base struct {
	*options.Options
	Name, Short, Long string
	Program           string // as the user has called it
	Args              []string
	Stderr            io.Writer // for progress
	Output            string
	Wait              time.Duration
	Own               *pflag.FlagSet // the flags of this command
	// Driver and capabilities describe a driver whose socket cannot be reached.
	Driver       string
	capabilities []string
	// BesideSidecar is set if the options are those of a sidecar that runs in this container.
	BesideSidecar bool
	// ListsNames offers --output=name. It must be set before AddShared is called.
	ListsNames bool
	// Completions are by the name of their flag, or Arguments.
	Completions map[string]Completion

	beforeAdoption connectionFlags
}

// NewBase returns the options of a command without its flags. wait is the default of --wait.
func NewBase(o *options.Options, wait time.Duration, command, short, long string) Base {
	own := pflag.NewFlagSet(command, pflag.ContinueOnError)
	own.SortFlags = false
	return Base{Options: o, Name: command, Short: short, Long: long, Wait: wait, Own: own}
}

// AddShared adds the flags that all such commands have.
func (o *Base) AddShared() {
	o.Own.StringVarP(&o.Output, "output", "o", OutputTable,
		"Output format. One of: "+strings.Join(o.outputFormats(), ", ")+". The wide table has all details.")
	o.Own.StringVar(&o.Connection.Context, "context", "",
		"`Name` of the kubeconfig context to use. Defaults to the current context.")
	o.Own.StringVar(&o.Connection.As, "as", "", "`User` to impersonate, as in kubectl.")
	o.Own.StringArrayVar(&o.AsGroups, "as-group", nil, "`Group` to impersonate, as in kubectl. May be repeated.")
	o.Own.Func("request-timeout", "Timeout of each request to the API server, as a `duration` or in seconds. Defaults to 0, which means none.",
		func(value string) (err error) {
			o.RequestTimeout, err = clientcmd.ParseTimeout(value)
			return err
		})
	o.Own.DurationVar(&o.Wait, "wait", o.Wait,
		"Timeout of the command. It waits at most 5s for the driver.")
}

// AddDriver adds the flag for a driver whose socket cannot be reached.
func (o *Base) AddDriver() {
	o.Own.StringVar(&o.Driver, "driver", "",
		"`Name` of the driver, if its socket cannot be reached. --csi-address is then ignored.")
}

// AddCapabilities adds the flag for the capabilities of such a driver.
func (o *Base) AddCapabilities() {
	o.Own.StringSliceVar(&o.capabilities, "capabilities", nil,
		"With --driver, the driver's capabilities as the CSI specification names them, "+
			"such as CREATE_DELETE_VOLUME,CLONE_VOLUME,VOLUME_ACCESSIBILITY_CONSTRAINTS. Any controller capability implies CONTROLLER_SERVICE.")
}

// ValidateShared checks the flags that all such commands have.
func (o *Base) ValidateShared(f *options.Findings) {
	if !slices.Contains(o.outputFormats(), o.Output) {
		f.Errorf("--output must be one of %s, got %q", strings.Join(o.outputFormats(), ", "), o.Output)
	}
	f.Positive("wait", o.Wait)
	if o.RequestTimeout < 0 {
		f.Errorf("--request-timeout must not be negative, got %s", o.RequestTimeout)
	}
	if o.Own.Changed("capabilities") && o.Driver == "" {
		f.Errorf("--capabilities needs --driver")
	}
	if _, err := IdentityOf(o.Driver, o.capabilities); err != nil {
		f.Errorf("--capabilities: %w", err)
	}
}

// ValidateArgs implements Command for one that takes no arguments.
func (o *Base) ValidateArgs(f *options.Findings) {
	if len(o.Args) > 0 {
		f.Errorf("%s takes no arguments: remove %q, or run explain for one object", o.Name, o.Args)
	}
	o.ValidateSidecar(f)
}

// ValidateSidecar checks the flags of the sidecar. It skips features that do not affect an answer and need environment
// variables of the sidecar's pod.
func (o *Base) ValidateSidecar(f *options.Findings) {
	o.Capacity.Enabled, o.Node.Cleanup = false, false
	warnings, err := o.Validate()
	f.Warnings = append(f.Warnings, warnings...)
	if err != nil {
		f.Errs = append(f.Errs, err)
	}
}

// AdoptProcess takes the options of the sidecar that runs in this container, if there is one. Given flags win. The
// environment is the same already.
func (o *Base) AdoptProcess() {
	if !o.Environment.InCluster || o.Driver != "" {
		return
	}
	for _, args := range locate.Processes("/proc") {
		sidecar, err := o.OfArguments(args, o.Environment, func(string) error { return nil })
		if err != nil {
			continue // a command like this one
		}
		o.beforeAdoption = o.givenConnection()
		o.AdoptCluster(args)
		sidecar.ConnectAs(o.Options)
		sidecar.Adopted = true
		o.Options, o.BesideSidecar = sidecar.Options, true
		return
	}
}

// ReadOnlyClients returns clients that cannot change the cluster.
func ReadOnlyClients(ctx context.Context, o *options.Options) (*cluster.Clients, error) {
	config, err := cluster.RESTConfig(ctx, o.Address())
	if err != nil {
		return nil, err
	}
	config.Wrap(ReadOnly)
	return o.Clients(config)
}

// ReadOnly returns a transport that cannot change the cluster.
func ReadOnly(next http.RoundTripper) http.RoundTripper { return readOnly{next} }

// readOnly refuses all requests to the API server but reads, dry runs and reviews of users and rights.
type readOnly struct{ next http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (r readOnly) RoundTrip(request *http.Request) (*http.Response, error) {
	reviews := []string{"selfsubjectreviews", "selfsubjectaccessreviews", "subjectaccessreviews"}
	dryRun := request.URL.Query().Get("dryRun") == "All"
	if request.Method != http.MethodGet && !dryRun && !slices.Contains(reviews, path.Base(request.URL.Path)) {
		return nil, fmt.Errorf("%s %s: this command only reads", request.Method, request.URL.Path)
	}
	return r.next.RoundTrip(request)
}

// WrappedRoundTripper implements k8s.io/apimachinery/pkg/util/net.RoundTripperWrapper.
func (r readOnly) WrappedRoundTripper() http.RoundTripper { return r.next }

func (o *Base) logs() bool { return o.Logging.Verbosity > 0 || len(o.Logging.VModule) > 0 }

// StartLog logs to stderr if -v or --vmodule is set, else nowhere.
func (o *Base) StartLog() (klog.Logger, error) {
	if !o.logs() {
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

// Command is a command that prints an answer and ends.
type Command interface {
	// Shared returns the options that all of them have.
	Shared() *Base
	// ValidateArgs adds the errors of the command line.
	ValidateArgs(f *options.Findings)
	// Answer returns the output, which is printed even if there is an error.
	Answer(ctx context.Context) (Answer, error)
}

// Shared implements Command.
func (o *Base) Shared() *Base { return o }
