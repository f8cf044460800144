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

// Sidecar has the options of a sidecar in another process, as a command like check sees them. They reach the
// API server as that command does.
type Sidecar struct {
	*Options
	// Unresolved has the flags and variables whose values are not known. Such a flag keeps its default.
	Unresolved []error
	// OwnKubeconfig means that the sidecar does not use its service account, and may serve another cluster.
	OwnKubeconfig bool
}

// OfSidecar returns the options that a sidecar in a pod gets from its arguments and environment. Flags of the sidecar
// that are set in o win. The error is that with which the sidecar refuses its command line; Validate finds the others.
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

// OfArguments is ofSidecar for a command line without the name of the program. It skips the values for which
// Unresolved returns an error.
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

// ConnectAs makes the options reach the API server as those of the caller do.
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

// copyGiven sets the flags that the command line of o sets.
func (o *Options) copyGiven(to *pflag.FlagSet) error {
	var errs []error
	for _, set := range o.Flags.sets {
		set.VisitAll(func(flag *pflag.Flag) {
			list, isList := flag.Value.(pflag.SliceValue)
			switch {
			case !flag.Changed:
			case isList:
				errs = append(errs, to.Lookup(flag.Name).Value.(pflag.SliceValue).Replace(list.GetSlice()))
			default:
				errs = append(errs, to.Set(flag.Name, flag.Value.String()))
			}
		})
	}
	return errors.Join(errs...)
}

// AdoptCluster selects the cluster that a sidecar with these arguments serves, unless the caller has selected one.
func (o *Options) AdoptCluster(args []string) {
	if o.IsSet("kubeconfig") || o.IsSet("master") {
		return
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	flags.StringVar(&o.Connection.Kubeconfig, "kubeconfig", "", "")
	flags.StringVar(&o.Connection.Master, "master", "", "")
	_ = flags.Parse(args) // the sidecar has accepted them
	o.Connection.AsKubectl = false
}
