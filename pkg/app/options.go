package app

import (
	"github.com/spf13/pflag"
	logsapi "k8s.io/component-base/logs/api/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// Options configure one sidecar. NewOptions returns the defaults, which flags or an embedding program
// can then change. Run does not modify them. The comment of each field names its flag, and
// "csi-provisioner run --help" shows the default.
type Options struct {
	// Version is the program's version, which is reported to the API server and in traces.
	Version string
	// Environment holds the environment variables and other properties of the process.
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

// Environment is the configuration that does not come from flags. Use ReadEnvironment to get one.
type Environment struct{ values options.Environment }

// ReadEnvironment reads environment variables with getenv, which is normally os.Getenv, and the
// service account's files from accountDir, which is normally process.ServiceAccountDir.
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

// Validate checks the options and the environment without any I/O. It returns one-line warnings, and
// all errors joined into one.
func (o *Options) Validate() (warnings []string, err error) { return o.internal().Validate() }

// internal converts o to the type that the sidecar shares with the diagnostic commands. That type is
// separate so that its methods stay out of the public API.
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
