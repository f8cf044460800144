package app

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/spf13/pflag"
	"k8s.io/component-base/logs"
	logsapi "k8s.io/component-base/logs/api/v1"
	"k8s.io/klog/v2"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/locate"
)

// The values of --output.
const (
	outputTable = "table"
	outputWide  = "wide"
	outputJSON  = "json"
	outputYAML  = "yaml"
)

// queryOptions are the flags that commands like explain and check have beside those of the sidecar. Such a command prints an answer and ends.
type queryOptions struct {
	*Options
	command, short, long string
	args                 []string
	output               string
	wait                 time.Duration
	own                  *pflag.FlagSet
	// driver and capabilities describe a driver whose socket cannot be reached.
	driver       string
	capabilities []string
	// besideSidecar is set if the options are those of a sidecar that runs in this container.
	besideSidecar bool
}

// newQueryOptions returns the options of a command without its flags. wait is the default of --wait.
func newQueryOptions(o *Options, wait time.Duration, command, short, long string) queryOptions {
	own := pflag.NewFlagSet(command, pflag.ContinueOnError)
	own.SortFlags = false
	return queryOptions{Options: o, command: command, short: short, long: long, wait: wait, own: own}
}

// addShared adds the flags that all such commands have.
func (o *queryOptions) addShared() {
	o.own.StringVarP(&o.output, "output", "o", outputTable, "Output format: table, wide (a table with all details), json or yaml.")
	o.own.StringVar(&o.Connection.context, "context", "", "`Name` of the kubeconfig's context. Empty means its current one.")
	o.own.StringVar(&o.Connection.as, "as", "", "`User` to impersonate, as in kubectl.")
	o.own.DurationVar(&o.wait, "wait", o.wait, "Timeout of the command. At most 5s of it are spent on waiting for the driver.")
}

// addDriver adds the flag for a driver whose socket cannot be reached.
func (o *queryOptions) addDriver() {
	o.own.StringVar(&o.driver, "driver", "", "`Name` of the driver if its socket cannot be reached. --csi-address is not used then.")
}

// addCapabilities adds the flag for the capabilities of such a driver.
func (o *queryOptions) addCapabilities() {
	o.own.StringSliceVar(&o.capabilities, "capabilities", nil, "With --driver, the capabilities of the driver by their names in the CSI specification, as in CREATE_DELETE_VOLUME,CLONE_VOLUME,VOLUME_ACCESSIBILITY_CONSTRAINTS. Any controller capability implies CONTROLLER_SERVICE.")
}

// validateShared checks the flags that all such commands have.
func (o *queryOptions) validateShared(f *findings) {
	if forms := []string{outputTable, outputWide, outputJSON, outputYAML}; !slices.Contains(forms, o.output) {
		f.errorf("--output must be one of %s, is %q", strings.Join(forms, ", "), o.output)
	}
	f.positive("wait", o.wait)
	if o.own.Changed("capabilities") && o.driver == "" {
		f.errorf("--capabilities needs --driver")
	}
	if _, err := identityOf(o.driver, o.capabilities); err != nil {
		f.errorf("--capabilities: %w", err)
	}
}

// validateSidecar checks the flags of the sidecar. It skips features that do not affect an answer and need environment variables of the
// sidecar's pod.
func (o *queryOptions) validateSidecar(f *findings) {
	o.Capacity.Enabled, o.Node.Cleanup = false, false
	warnings, err := o.Validate()
	f.warnings = append(f.warnings, warnings...)
	if err != nil {
		f.errs = append(f.errs, err)
	}
}

// adoptProcess takes the options of the sidecar that runs in this container, if there is one. Given flags win. The
// environment is the same already.
func (o *queryOptions) adoptProcess() {
	if !o.Environment.inCluster || o.driver != "" {
		return
	}
	for _, args := range locate.Processes("/proc") {
		sidecar, err := o.ofArguments(args, o.Environment, func(string) error { return nil })
		if err != nil {
			continue // a command like this one
		}
		o.adoptCluster(args)
		sidecar.connectAs(o.Options)
		o.Options, o.besideSidecar = sidecar.Options, true
		return
	}
}

// adoptCluster selects the cluster that a sidecar with these arguments serves, unless the caller has selected one.
func (o *Options) adoptCluster(args []string) {
	if o.isSet("kubeconfig") || o.isSet("master") {
		return
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	flags.StringVar(&o.Connection.Kubeconfig, "kubeconfig", "", "")
	flags.StringVar(&o.Connection.Master, "master", "", "")
	_ = flags.Parse(args) // the sidecar has accepted them
	o.Connection.asKubectl = false
}

// hasSocket reports whether the driver's socket is expected here. On a workstation it is not, even if the sidecar's
// --csi-address was pasted.
func (o *queryOptions) hasSocket() bool {
	sign := strings.TrimPrefix(o.Connection.CSIAddress, "unix://")
	if o.isSet("csi-address") {
		sign = filepath.Dir(sign) // a driver that has ended may have removed its socket
	}
	_, err := os.Stat(sign)
	return o.besideSidecar || err == nil
}

// driverWait is how long a command waits for the driver.
const driverWait = 5 * time.Second

// connectDriver returns the identity of the driver, and the connection, which the caller closes. The connection is nil with --driver.
func (o *queryOptions) connectDriver(ctx context.Context) (driver.Identity, *driver.Driver, error) {
	if o.driver != "" {
		identity, err := identityOf(o.driver, o.capabilities)
		return identity, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, driverWait)
	defer cancel()
	d, err := driver.Connect(ctx, o.driverConfig())
	switch {
	case err == nil:
		return d.Identity(), d, nil
	case o.besideSidecar:
		err = fmt.Errorf("%w; read the log of the driver's container", err)
	case o.own.Lookup("capabilities") != nil:
		err = fmt.Errorf("%w; where the driver's socket cannot be reached, give --driver and --capabilities", err)
	case o.own.Lookup("driver") != nil:
		err = fmt.Errorf("%w; where the driver's socket cannot be reached, give --driver", err)
	default:
		err = fmt.Errorf("%w; %s needs the driver's socket: run it in the sidecar's pod", err, o.command)
	}
	return driver.Identity{}, nil, err
}

// readOnlyClients returns clients that cannot change the cluster.
func (o *Options) readOnlyClients(ctx context.Context) (*cluster.Clients, error) {
	config, err := cluster.RESTConfig(ctx, o.address())
	if err != nil {
		return nil, err
	}
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return readOnly{next} })
	return o.clients(config)
}

// readOnly refuses all requests to the API server but reads, dry runs and reviews of the own user and rights.
type readOnly struct{ next http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (r readOnly) RoundTrip(request *http.Request) (*http.Response, error) {
	reviews := []string{"selfsubjectreviews", "selfsubjectaccessreviews"}
	dryRun := request.URL.Query().Get("dryRun") == "All"
	if request.Method != http.MethodGet && !dryRun && !slices.Contains(reviews, path.Base(request.URL.Path)) {
		return nil, fmt.Errorf("%s %s: this command only reads", request.Method, request.URL.Path)
	}
	return r.next.RoundTrip(request)
}

// WrappedRoundTripper implements k8s.io/apimachinery/pkg/util/net.RoundTripperWrapper.
func (r readOnly) WrappedRoundTripper() http.RoundTripper { return r.next }

// startLog logs to stderr if -v or --vmodule is set, else nowhere.
func (o *queryOptions) startLog() (klog.Logger, error) {
	if o.Logging.Verbosity == 0 && len(o.Logging.VModule) == 0 {
		klog.LogToStderr(false)
		klog.SetOutput(io.Discard)
		return klog.Background(), nil
	}
	if err := logsapi.ValidateAndApply(o.Logging, nil); err != nil {
		return klog.Background(), fmt.Errorf("logging configuration: %w", err)
	}
	return klog.Background(), nil
}

// answer is the output of a command. For JSON and YAML it is marshaled.
type answer interface {
	// writeTable writes the table, with all details if wide. Cells end with a tab.
	writeTable(w io.Writer, wide bool)
}

// print writes an answer in the format of --output.
func (o *queryOptions) print(w io.Writer, a answer) error {
	var text bytes.Buffer
	var err error
	switch o.output {
	case outputTable, outputWide:
		table := tabwriter.NewWriter(&text, 0, 0, 3, ' ', 0)
		a.writeTable(table, o.output == outputWide)
		err = table.Flush()
	case outputYAML:
		var data []byte
		data, err = yaml.Marshal(a)
		text.Write(data)
	default:
		encoder := json.NewEncoder(&text)
		encoder.SetIndent("", "  ")
		err = encoder.Encode(a)
	}
	if err == nil {
		_, err = text.WriteTo(w)
	}
	if err != nil {
		return fmt.Errorf("print the answer: %w", err)
	}
	return nil
}

// query is a command that prints an answer and ends.
type query interface {
	// shared returns the options that all of them have.
	shared() *queryOptions
	// validate adds the errors of the command line.
	validate(f *findings)
	// answer returns the output, which is printed even if there is an error.
	answer(ctx context.Context) (answer, error)
}

func (o *queryOptions) shared() *queryOptions { return o }

// runQuery runs such a command and returns the exit code: 0 after any answer, 2 for a wrong command line, and 1 for other errors.
func (p *program) runQuery(q query) int {
	o := q.shared()
	name := displayName(p.args[0]) + " " + o.command
	o.Connection.asKubectl = true
	var f findings
	q.validate(&f)
	o.validateShared(&f)
	if len(f.errs) > 0 {
		p.printError(name, errors.Join(f.errs...))
		fmt.Fprintf(p.stderr, "See %s --help.\n", name)
		return exitUsage
	}
	defer logs.FlushLogs()
	logger, err := o.startLog()
	if err == nil {
		for _, warning := range f.warnings {
			p.printError(name, errors.New("warning: "+warning))
		}
		ctx, cancel := context.WithTimeoutCause(klog.NewContext(context.Background(), logger), o.wait, fmt.Errorf("no answer within %s (--wait)", o.wait))
		defer cancel()
		var a answer
		if a, err = q.answer(ctx); a != nil {
			err = errors.Join(o.print(p.stdout, a), err)
		}
	}
	if err != nil {
		p.printError(name, err)
		return exitError
	}
	return exitOK
}

// identityOf returns the identity of a driver with these plugin and controller capabilities. The error for unknown ones lists the known.
func identityOf(name string, capabilities []string) (driver.Identity, error) {
	id := driver.Identity{Name: name, Plugin: driver.PluginSet{}, Controller: driver.ControllerSet{}}
	var unknown []string
	for _, capability := range capabilities {
		capability = strings.TrimSpace(capability)
		if value, ok := csi.ControllerServiceCapability_RPC_Type_value[capability]; ok && value != 0 {
			id.Controller[csi.ControllerServiceCapability_RPC_Type(value)] = struct{}{}
			id.Plugin[csi.PluginCapability_Service_CONTROLLER_SERVICE] = struct{}{}
		} else if value, ok := csi.PluginCapability_Service_Type_value[capability]; ok && value != 0 {
			id.Plugin[csi.PluginCapability_Service_Type(value)] = struct{}{}
		} else if capability != "" {
			unknown = append(unknown, capability)
		}
	}
	if len(unknown) > 0 {
		return id, fmt.Errorf("unknown %s; known are %s", strings.Join(unknown, ", "), strings.Join(knownCapabilities(), ", "))
	}
	return id, nil
}

// knownCapabilities returns the names of all capabilities, sorted.
func knownCapabilities() []string {
	names := append(slices.Collect(maps.Keys(csi.ControllerServiceCapability_RPC_Type_value)), slices.Collect(maps.Keys(csi.PluginCapability_Service_Type_value))...)
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "UNKNOWN" })
}
