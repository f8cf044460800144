package app

import (
	"github.com/spf13/pflag"
	logsapi "k8s.io/component-base/logs/api/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
)

// Options configure one sidecar. NewOptions returns the defaults. Flags change them, and so may a program that embeds
// the sidecar. Run does not change them. Each field names its flag, for which "csi-provisioner run --help" gives the default.
type Options struct {
	// Version of the program, for the API server and for traces.
	Version string
	// Environment has the environment variables and other properties of the process.
	Environment Environment

	Connection   ConnectionOptions
	Provisioning ProvisioningOptions
	Work         WorkOptions
	Capacity     CapacityOptions
	Node         NodeOptions
	Election     ElectionOptions
	HTTP         HTTPOptions
	Traces       TracesOptions
	// Logging is applied by Main, not by Run, because it is global to the process.
	Logging *logsapi.LoggingConfiguration

	flags options.Flags
}

// Environment is the configuration outside of the command line. ReadEnvironment returns it.
type Environment struct{ values options.Environment }

// ReadEnvironment reads variables by getenv, normally os.Getenv, and the files of the service account from accountDir,
// normally process.ServiceAccountDir.
func ReadEnvironment(getenv func(string) string, accountDir string) Environment {
	return Environment{options.ReadEnvironment(getenv, accountDir)}
}

// NewOptions returns the defaults.
func NewOptions(env Environment) *Options {
	o := &Options{Version: "unknown", Environment: env, Logging: logsapi.NewLoggingConfiguration()}
	o.flags = options.NewFlags(o.Logging,
		(*options.Connection)(&o.Connection),
		(*options.Provisioning)(&o.Provisioning),
		(*options.Work)(&o.Work),
		(*options.Capacity)(&o.Capacity),
		(*options.Node)(&o.Node),
		(*options.Election)(&o.Election),
		(*options.HTTP)(&o.HTTP),
		(*options.Traces)(&o.Traces),
	)
	return o
}

// AddFlags adds the flags of the sidecar, which write to o. It skips a flag that is already defined,
// so a driver's own --timeout doesn't reach the sidecar. It also adds --version and the logging
// flags, such as -v and --logging-format, but only [Main] acts on those.
func (o *Options) AddFlags(flags *pflag.FlagSet) { o.internal().AddFlags(flags) }

// Validate returns warnings, one line each, and joins all errors of flags and environment. It does no I/O.
func (o *Options) Validate() (warnings []string, err error) { return o.internal().Validate() }

// internal returns a copy in the form that the sidecar shares with the other commands, whose methods are no API.
func (o *Options) internal() *options.Options {
	return &options.Options{
		Version:      o.Version,
		Environment:  o.Environment.values,
		Connection:   options.Connection(o.Connection),
		Provisioning: options.Provisioning(o.Provisioning),
		Work:         options.Work(o.Work),
		Capacity:     options.Capacity(o.Capacity),
		Node:         options.Node(o.Node),
		Election:     options.Election(o.Election),
		HTTP:         options.HTTP(o.HTTP),
		Traces:       options.Traces(o.Traces),
		Logging:      o.Logging,
		Flags:        o.flags,
	}
}
