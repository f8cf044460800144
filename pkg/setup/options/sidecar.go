package options

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Sidecar holds the options of a sidecar that runs in another process. A diagnostic command such as
// check reconstructs them from the sidecar's arguments. The settings for reaching the API server are
// those of the command.
type Sidecar struct {
	*Options
	// Unresolved lists the flags and variables whose values are unknown. Such a flag keeps its default.
	Unresolved []error
	// OwnKubeconfig means that the sidecar doesn't use its service account and may serve another cluster.
	OwnKubeconfig bool
}

// OfArguments returns the options that a sidecar gets from its environment and its command line, which
// lacks the program's name. o has the options of the diagnostic command, and a flag that is set there
// overrides the sidecar's flag. A value is skipped if checkResolved returns an error for it, such as a
// $(VAR) whose value isn't known.
func (o *Options) OfArguments(args []string, env Environment, checkResolved func(string) error) (*Sidecar, error) {
	s := &Sidecar{Options: New(env)}
	s.Version = o.Version
	command := &cobra.Command{Use: RunCommand}
	root := &cobra.Command{Use: "csi-provisioner"}
	root.AddCommand(command)
	flags := command.Flags()
	s.AddFlags(flags)

	isKnown := func(value string) bool { return checkResolved(value) == nil }
	// recordIfUnknown adds an unknown value to s.Unresolved, and returns true if it did.
	recordIfUnknown := func(what, value string) bool {
		err := checkResolved(value)
		if err != nil {
			s.Unresolved = append(s.Unresolved, fmt.Errorf("%s: %w", what, err))
		}
		return err != nil
	}

	err := flags.ParseAll(s.Trim(root, args), func(flag *pflag.Flag, value string) error {
		// Skip a flag whose value is unknown. If the diagnostic command overrides the flag, the value
		// doesn't matter, so it isn't recorded as unresolved.
		if o.IsSet(flag.Name) && !isKnown(value) ||
			recordIfUnknown("--"+flag.Name, value) {
			return nil
		}
		return flags.Set(flag.Name, value)
	})
	if err != nil {
		return nil, WithHint(command, err)
	}

	// The sidecar rejects positional arguments except "run". An unknown one may really be a flag.
	stray := slices.DeleteFunc(flags.Args(), func(arg string) bool {
		return arg == RunCommand || recordIfUnknown(arg, arg)
	})
	if err := NoArguments(command, stray); err != nil {
		return nil, err
	}

	s.OwnKubeconfig = s.Connection.Kubeconfig != "" || s.Connection.Master != "" || env.Kubeconfig != ""
	s.ConnectAs(o)
	return s, o.copyGiven(flags)
}

// ConnectAs copies the caller's settings for reaching the API server into o.
func (o *Options) ConnectAs(caller *Options) {
	c := &o.Connection
	c.Kubeconfig = caller.Connection.Kubeconfig
	c.Master = caller.Connection.Master
	c.Context = caller.Connection.Context
	c.As = caller.Connection.As
	c.AsKubectl = caller.Connection.AsKubectl

	o.AsGroups = caller.AsGroups
	o.RequestTimeout = caller.RequestTimeout
	o.Overrides = caller.Overrides

	o.Environment.Kubeconfig = caller.Environment.Kubeconfig
	o.Environment.Home = caller.Environment.Home
	o.Environment.InCluster = caller.Environment.InCluster
}

// copyGiven copies the flags that were set on o's command line to the given flag set.
func (o *Options) copyGiven(to *pflag.FlagSet) error {
	var errs []error
	for _, set := range o.Flags.sets {
		set.VisitAll(func(flag *pflag.Flag) {
			list, isList := flag.Value.(pflag.SliceValue)
			switch {
			case !flag.Changed:
				// A default must not override the value from the sidecar's arguments.
			case isList:
				// Set would append to the sidecar's list instead of replacing it.
				errs = append(errs, to.Lookup(flag.Name).Value.(pflag.SliceValue).Replace(list.GetSlice()))
			default:
				errs = append(errs, to.Set(flag.Name, flag.Value.String()))
			}
		})
	}
	return errors.Join(errs...)
}

// AdoptCluster points o at the cluster that a sidecar with these arguments serves, unless the user
// has selected one with --kubeconfig, --master or --server.
func (o *Options) AdoptCluster(args []string) {
	if o.IsSet("kubeconfig") || o.IsSet("master") || o.Overrides.ClusterInfo.Server != "" {
		return
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	flags.StringVar(&o.Connection.Kubeconfig, "kubeconfig", "", "")
	flags.StringVar(&o.Connection.Master, "master", "", "")
	_ = flags.Parse(args)          // The sidecar has already accepted these arguments.
	o.Connection.AsKubectl = false // As in the sidecar, KUBECONFIG overrides --kubeconfig.
}
