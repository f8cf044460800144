package app

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	cliflag "k8s.io/component-base/cli/flag"
	logsapi "k8s.io/component-base/logs/api/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
)

// Options configure one sidecar. NewOptions returns the defaults. Flags change them, and so may a program that embeds the sidecar. Run does
// not change them.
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

	groups []flagGroup
	// strayBools are the arguments "true" and "false" that follow a boolean flag without "=", by the name of the flag.
	strayBools map[string]string
}

// flagGroup is a section of the usage text.
type flagGroup struct {
	title string
	flags *pflag.FlagSet
	// validate adds errors and warnings about the values.
	validate func(Environment, *findings)
}

// NewOptions returns the defaults.
func NewOptions(env Environment) *Options {
	o := &Options{Version: "unknown", Environment: env, Logging: logsapi.NewLoggingConfiguration(), strayBools: map[string]string{}}
	for _, group := range []struct {
		title    string
		addFlags func(*pflag.FlagSet)
		validate func(Environment, *findings)
	}{
		{"Connection and general", o.Connection.addFlags, o.Connection.validate},
		{"Provisioning", o.Provisioning.addFlags, o.Provisioning.validate},
		{"Timing and concurrency", o.Work.addFlags, o.Work.validate},
		{"Storage capacity", o.Capacity.addFlags, o.Capacity.validate},
		{"Node deployment", o.Node.addFlags, o.Node.validate},
		{"Leader election", o.Election.addFlags, o.Election.validate},
		{"HTTP", o.HTTP.addFlags, o.HTTP.validate},
		{"Tracing", o.Traces.addFlags, o.Traces.validate},
		{"Logging", o.addLogging, o.validateLogging},
	} {
		flags := pflag.NewFlagSet(group.title, pflag.ContinueOnError)
		flags.SortFlags = false
		group.addFlags(flags)
		o.groups = append(o.groups, flagGroup{title: group.title, flags: flags, validate: group.validate})
	}
	return o
}

// AddFlags adds the flags of the sidecar, which write to o.
func (o *Options) AddFlags(flags *pflag.FlagSet) {
	for _, group := range o.groups {
		flags.AddFlagSet(group.flags)
	}
}

// sections returns the flags as the help shows them.
func (o *Options) sections() cliflag.NamedFlagSets {
	var sections cliflag.NamedFlagSets
	for _, group := range o.groups {
		sections.FlagSet(group.title).AddFlagSet(group.flags)
	}
	return sections
}

// given returns the flags that the command line sets, sorted, with their values.
func (o *Options) given() []string {
	var given []string
	for _, group := range o.groups {
		group.flags.VisitAll(func(f *pflag.Flag) {
			if f.Changed {
				given = append(given, "--"+f.Name+"="+f.Value.String())
			}
		})
	}
	slices.Sort(given)
	return given
}

// isSet reports whether the command line sets the flag.
func (o *Options) isSet(name string) bool {
	return slices.ContainsFunc(o.groups, func(group flagGroup) bool { return group.flags.Changed(name) })
}

func (o *Options) provisioningLimits() cluster.Limits {
	return o.limitsOf("kube-api", o.Connection.Limits, cluster.CentralLimits.Provisioning, cluster.FleetLimits.Provisioning)
}

func (o *Options) capacityLimits() cluster.Limits {
	return o.limitsOf("kube-api-capacity", o.Capacity.Limits, cluster.CentralLimits.Capacity, cluster.FleetLimits.Capacity)
}

// limitsOf returns the rate limits of the flags with this prefix. The flags have the defaults of central mode. Instead, a limit that is not set
// is that of fleet in node deployment, because each node sends requests, and also if only the other limit is set, as in external-provisioner.
func (o *Options) limitsOf(prefix string, l, central, fleet cluster.Limits) cluster.Limits {
	rate, burst := o.isSet(prefix+"-qps"), o.isSet(prefix+"-burst")
	if !rate && l.QPS != central.QPS || !burst && l.Burst != central.Burst {
		return l // an embedding program has set them
	}
	if !rate && (o.Node.Enabled || burst) {
		l.QPS = fleet.QPS
	}
	if !burst && (o.Node.Enabled || rate) {
		l.Burst = fleet.Burst
	}
	return l
}

// Validate returns warnings, one line each, and joins all errors of flags and environment. It does no I/O.
func (o *Options) Validate() (warnings []string, err error) {
	var f findings
	for _, flag := range slices.Sorted(maps.Keys(o.strayBools)) {
		word := o.strayBools[flag]
		f.warnf(true, "%q after --%s is ignored, and the flag is true: write --%s=%s, or delete it", word, flag, flag, word)
	}
	for _, group := range o.groups {
		group.validate(o.Environment, &f)
	}
	o.validateCombinations(&f)
	return f.warnings, errors.Join(f.errs...)
}

// validateCombinations checks what depends on several groups, or on which flags are set.
func (o *Options) validateCombinations(f *findings) {
	f.limits("kube-api", o.provisioningLimits())
	if o.Capacity.Enabled {
		f.limits("kube-api-capacity", o.capacityLimits())
	}
	if o.Node.Enabled && o.Node.Cleanup && !o.Election.Enabled {
		o.Election.validateLease(f) // the clean-up has a lease too
	}
	f.warnf(o.Node.Enabled && o.Election.Enabled, "--node-deployment with --leader-election: all nodes share one lease, so only one of them works: remove --leader-election")
	f.warnf(o.isSet("provisioning-marker-delay"), "--provisioning-marker-delay has no effect: claims are not marked any more, remove it; see --operation-leases")
}

// addLogging adds the logging flags of component-base with shorter usages.
func (o *Options) addLogging(fs *pflag.FlagSet) {
	logsapi.AddFlags(o.Logging, fs)
	// As in external-provisioner, --feature-gates does not have the gate of these flags.
	const alpha = "Alpha, refused with any value but the default."
	for name, usage := range map[string]string{
		"logging-format":            "Format of the log: text or json.",
		"log-flush-frequency":       "Maximum time between flushes of the log.",
		"v":                         "Verbosity of the log; 5 includes each CSI call, without secrets.",
		"vmodule":                   "Verbosity by source file, for the text format only.",
		"log-text-split-stream":     alpha,
		"log-text-info-buffer-size": alpha,
		"log-json-split-stream":     alpha,
		"log-json-info-buffer-size": alpha,
	} {
		if flag := fs.Lookup(name); flag != nil {
			flag.Usage = usage
		}
	}
}

func (o *Options) validateLogging(_ Environment, f *findings) {
	for _, err := range logsapi.Validate(o.Logging, nil, nil) {
		f.errorf("logging configuration: %w", err)
	}
}

// isEmpty reports whether text is empty or only white space.
func isEmpty(text string) bool { return strings.TrimSpace(text) == "" }
