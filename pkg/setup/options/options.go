package options

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/client-go/tools/clientcmd"
	cliflag "k8s.io/component-base/cli/flag"
	logsapi "k8s.io/component-base/logs/api/v1"
	_ "k8s.io/component-base/logs/json/register" // Enables --logging-format=json.

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
)

// Options hold the parsed flags and the environment of one sidecar. app.Options is their public form.
type Options struct {
	// Version is the program's version, which is reported to the API server and in traces.
	Version string
	// Environment holds the environment variables and other properties of the process.
	Environment Environment

	Connection   Connection
	Provisioning Provisioning
	Work         Work
	Capacity     Capacity
	Node         Node
	Election     Election
	HTTP         HTTP
	Traces       Traces
	// Logging is applied by app.Main, not by app.Run, because it is global to the process.
	Logging *logsapi.LoggingConfiguration

	// Flags records which values were set on the command line.
	Flags Flags
	// Adopted means that a diagnostic command runs in the sidecar's container, and has read these
	// options from the arguments of the sidecar's process.
	Adopted bool
	// AsGroups is kubectl's --as-group. Only the diagnostic commands have this flag.
	AsGroups []string
	// RequestTimeout is kubectl's --request-timeout. Only the diagnostic commands have this flag.
	RequestTimeout time.Duration
	// Overrides has kubectl's other connection flags, such as --server and --token. Only the diagnostic
	// commands have these.
	Overrides clientcmd.ConfigOverrides
}

// Group is a set of related options. Each group is one section of the help.
type Group interface {
	title() string
	addFlags(*pflag.FlagSet)
	// validate adds errors and warnings about the values.
	validate(Environment, *Findings)
}

// Flags holds the pflag definitions that write to the options, and remembers how they were given.
type Flags struct {
	// sets has one FlagSet for each section of the help.
	sets []*pflag.FlagSet
	// strayBools has the boolean flags that were followed by a separate "true" or "false", as in
	// "--flag false". It maps the name of the flag to that word, which has no effect.
	strayBools map[string]string
}

// New returns the defaults.
func New(env Environment) *Options {
	o := &Options{Version: "unknown", Environment: env, Logging: logsapi.NewLoggingConfiguration()}
	o.Flags = NewFlags(o.Logging, o.groups()...)
	return o
}

func (o *Options) groups() []Group {
	return []Group{&o.Connection, &o.Provisioning, &o.Work, &o.Capacity, &o.Node, &o.Election, &o.HTTP, &o.Traces}
}

// NewFlags sets the groups to their defaults, and returns flags that write to them and to logging.
func NewFlags(logging *logsapi.LoggingConfiguration, groups ...Group) Flags {
	f := Flags{strayBools: map[string]string{}}
	section := func(title string) *pflag.FlagSet {
		set := pflag.NewFlagSet(title, pflag.ContinueOnError)
		f.sets = append(f.sets, set)
		return set
	}
	for _, group := range groups {
		group.addFlags(section(group.title()))
	}
	addLogging(logging, section("Logging"))

	// pflag sorts a set when it is first visited. Do that now, so that goroutines can later read the
	// flags concurrently.
	for _, set := range f.sets {
		set.VisitAll(func(*pflag.Flag) {})
	}
	return f
}

// AddFlags adds the flags of the sidecar, which write to o.
func (o *Options) AddFlags(flags *pflag.FlagSet) {
	for _, set := range o.Flags.sets {
		flags.AddFlagSet(set)
	}
}

// Sections returns the flags as the help shows them.
func (o *Options) Sections() cliflag.NamedFlagSets {
	var sections cliflag.NamedFlagSets
	for _, set := range o.Flags.sets {
		sections.FlagSet(set.Name()).AddFlagSet(set)
	}
	return sections
}

// Given returns the flags that the command line sets, sorted, with their values but no credentials.
func (o *Options) Given() []string {
	var given []string
	for _, set := range o.Flags.sets {
		set.VisitAll(func(f *pflag.Flag) {
			if !f.Changed {
				return
			}
			value := f.Value.String()
			if f.Name == "master" {
				value = cluster.WithoutCredentials(value)
			}
			given = append(given, "--"+f.Name+"="+value)
		})
	}
	slices.Sort(given)
	return given
}

// IsSet reports whether the command line sets the flag.
func (o *Options) IsSet(name string) bool {
	return slices.ContainsFunc(o.Flags.sets, func(set *pflag.FlagSet) bool { return set.Changed(name) })
}

func (o *Options) provisioningLimits() cluster.Limits {
	return o.limitsOf("kube-api", o.Connection.Limits, cluster.CentralLimits.Provisioning,
		cluster.FleetLimits.Provisioning)
}

func (o *Options) capacityLimits() cluster.Limits {
	return o.limitsOf("kube-api-capacity", o.Capacity.Limits, cluster.CentralLimits.Capacity, cluster.FleetLimits.Capacity)
}

// limitsOf returns the effective values of --<prefix>-qps and --<prefix>-burst, whose parsed values
// are in limits. The flags default to central, the limits for a sidecar that serves the whole cluster.
// A flag that isn't set gets the lower default from perNode in two cases:
//   - A sidecar runs on every node (--node-deployment), so the requests of all nodes add up.
//   - Only the other flag of the pair is set. The flag then behaves as in external-provisioner.
func (o *Options) limitsOf(prefix string, limits, central, perNode cluster.Limits) cluster.Limits {
	qpsSet := o.IsSet(prefix + "-qps")
	burstSet := o.IsSet(prefix + "-burst")

	// If a value differs from its default although its flag isn't set, a program that embeds the
	// sidecar has chosen the limits.
	if !qpsSet && limits.QPS != central.QPS ||
		!burstSet && limits.Burst != central.Burst {
		return limits
	}

	if !qpsSet && (o.Node.Enabled || burstSet) {
		limits.QPS = perNode.QPS
	}
	if !burstSet && (o.Node.Enabled || qpsSet) {
		limits.Burst = perNode.Burst
	}
	return limits
}

// Validate checks the options and the environment without any I/O. It returns one-line warnings, and
// all errors joined into one.
func (o *Options) Validate() (warnings []string, err error) {
	var findings Findings
	for _, flag := range slices.Sorted(maps.Keys(o.Flags.strayBools)) {
		word := o.Flags.strayBools[flag]
		findings.warnIf(true, "%q after --%s is ignored, and the flag is true: write --%s=%s, or remove it",
			word, flag, flag, word)
	}

	for _, group := range o.groups() {
		group.validate(o.Environment, &findings)
	}
	for _, err := range logsapi.Validate(o.Logging, nil, nil) {
		findings.Errorf("logging configuration: %w", err)
	}
	o.validateCombinations(&findings)
	return findings.Warnings, errors.Join(findings.Errs...)
}

// validateCombinations checks what depends on several groups, or on which flags are set.
func (o *Options) validateCombinations(f *Findings) {
	f.checkLimits("kube-api", o.provisioningLimits())
	if o.Capacity.Enabled {
		f.checkLimits("kube-api-capacity", o.capacityLimits())
	}
	if o.Node.Enabled && o.Node.Cleanup && !o.Election.Enabled {
		// The Lease of the node cleanup uses the namespace and labels of leader election, which
		// Election.validate checks only if leader election is enabled.
		o.Election.validateLease(f)
	}

	f.warnIf(o.Node.Enabled && o.Election.Enabled,
		"--node-deployment with --leader-election: all nodes share one lease, so only one of them works: remove --leader-election")
	f.warnIf(o.IsSet("volume-name-max-length") && o.Provisioning.VolumeNameTemplate.Text == "",
		"--volume-name-max-length has no effect without --volume-name-template")
}

// addLogging adds the logging flags of component-base with shorter usage texts.
func addLogging(logging *logsapi.LoggingConfiguration, fs *pflag.FlagSet) {
	logsapi.AddFlags(logging, fs)
	// The alpha logging flags need a feature gate. As in external-provisioner, --feature-gates doesn't
	// offer that gate, so these flags can't be changed.
	const alpha = "Alpha. Only the default value is accepted."
	for name, usage := range map[string]string{
		"logging-format":            "Log format: text or json.",
		"log-flush-frequency":       "Maximum time between log flushes.",
		"v":                         "Log verbosity. Level 5 logs each CSI call, without secrets.",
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

// isEmpty reports whether text is empty or only white space.
func isEmpty(text string) bool { return strings.TrimSpace(text) == "" }
