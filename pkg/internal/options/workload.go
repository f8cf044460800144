package options

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
)

// Sidecar holds the options of a sidecar that runs in another process, as a diagnostic command such
// as check reconstructs them. The settings for reaching the API server are the command's own.
type Sidecar struct {
	*Options
	// Unresolved lists the flags and variables whose values are unknown. Such a flag keeps its default.
	Unresolved []error
	// OwnKubeconfig means that the sidecar doesn't use its service account and may serve another cluster.
	OwnKubeconfig bool
}

// OfSidecar returns the options that a sidecar in a pod gets from its arguments and environment.
// Flags that are set in o override the sidecar's. It returns an error if the sidecar could not parse
// its command line. Call Validate to find other mistakes.
func (o *Options) OfSidecar(sidecar *workload.Sidecar) (*Sidecar, error) {
	var unresolved []error
	getenv := func(name string) string {
		value, err := sidecar.Env.Lookup(name)
		if err != nil {
			unresolved = append(unresolved, err)
		}
		return value
	}
	env := Environment{
		Kubeconfig:       getenv("KUBECONFIG"),
		NodeName:         getenv("NODE_NAME"),
		Namespace:        getenv("NAMESPACE"),
		PodName:          getenv("POD_NAME"),
		PodNamespace:     getenv("POD_NAMESPACE"),
		AccountNamespace: sidecar.Namespace,
		AccountPod:       process.Pod{Name: sidecar.Pod.Name},
	}

	s, err := o.OfArguments(sidecar.Args, env, sidecar.Env.Unresolved)
	if err != nil {
		return nil, err
	}
	s.Unresolved = append(s.Unresolved, unresolved...)
	return s, nil
}

// OfArguments is like OfSidecar, but takes a command line without the program's name. It skips each
// value for which unresolved returns an error, such as a $(VAR) whose value isn't known.
func (o *Options) OfArguments(args []string, env Environment, unresolved func(string) error) (*Sidecar, error) {
	s := &Sidecar{Options: New(env)}
	s.Version = o.Version
	command := &cobra.Command{Use: RunCommand}
	root := &cobra.Command{Use: "csi-provisioner"}
	root.AddCommand(command)
	flags := command.Flags()
	s.AddFlags(flags)

	known := func(value string) bool { return unresolved(value) == nil }
	skip := func(what, value string) bool {
		err := unresolved(value)
		if err != nil {
			s.Unresolved = append(s.Unresolved, fmt.Errorf("%s: %w", what, err))
		}
		return err != nil
	}
	err := flags.ParseAll(s.Trim(root, args), func(flag *pflag.Flag, value string) error {
		// An unknown value isn't recorded as unresolved if the caller overrides the flag anyway.
		if o.IsSet(flag.Name) && !known(value) || skip("--"+flag.Name, value) {
			return nil
		}
		return flags.Set(flag.Name, value)
	})
	if err != nil {
		return nil, WithHint(command, err)
	}

	stray := slices.DeleteFunc(flags.Args(), func(arg string) bool { return arg == RunCommand || skip(arg, arg) })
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
				errs = append(errs, to.Lookup(flag.Name).Value.(pflag.SliceValue).Replace(list.GetSlice()))
			default:
				errs = append(errs, to.Set(flag.Name, flag.Value.String()))
			}
		})
	}
	return errors.Join(errs...)
}

// AdoptCluster points o at the cluster that a sidecar with these arguments serves, unless the user
// has selected one with --kubeconfig or --master.
func (o *Options) AdoptCluster(args []string) {
	if o.IsSet("kubeconfig") || o.IsSet("master") {
		return
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	flags.StringVar(&o.Connection.Kubeconfig, "kubeconfig", "", "")
	flags.StringVar(&o.Connection.Master, "master", "", "")
	_ = flags.Parse(args) // The sidecar has already accepted these arguments.
	o.Connection.AsKubectl = false
}
