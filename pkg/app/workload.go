package app

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
)

// sidecarOptions are the options of a sidecar in another process, as a command like check sees them. They reach the
// API server as that command does.
type sidecarOptions struct {
	*Options
	// unresolved has the flags and variables whose values are not known. Such a flag keeps its default.
	unresolved []error
	// ownKubeconfig means that the sidecar does not use its service account, and may serve another cluster.
	ownKubeconfig bool
}

// ofSidecar returns the options that a sidecar in a pod gets from its arguments and environment. Flags of the sidecar
// that are set in o win. The error is that with which the sidecar refuses its command line; Validate finds the others.
func (o *Options) ofSidecar(sidecar *workload.Sidecar) (*sidecarOptions, error) {
	var unresolved []error
	getenv := func(name string) string {
		value, err := sidecar.Env.Lookup(name)
		if err != nil {
			unresolved = append(unresolved, err)
		}
		return value
	}
	env := Environment{
		kubeconfig:       getenv("KUBECONFIG"),
		nodeName:         getenv("NODE_NAME"),
		namespace:        getenv("NAMESPACE"),
		podName:          getenv("POD_NAME"),
		podNamespace:     getenv("POD_NAMESPACE"),
		accountNamespace: sidecar.Namespace,
		accountPod:       process.Pod{Name: sidecar.Pod.Name},
	}
	s, err := o.ofArguments(sidecar.Args, env, sidecar.Env.Unresolved)
	if err != nil {
		return nil, err
	}
	s.unresolved = append(s.unresolved, unresolved...)
	return s, nil
}

// ofArguments is ofSidecar for a command line without the name of the program. It skips the values for which
// unresolved returns an error.
func (o *Options) ofArguments(args []string, env Environment, unresolved func(string) error) (*sidecarOptions, error) {
	s := &sidecarOptions{Options: NewOptions(env)}
	s.Version = o.Version
	command := &cobra.Command{Use: runCommand}
	root := &cobra.Command{Use: "csi-provisioner"}
	root.AddCommand(command)
	flags := command.Flags()
	s.AddFlags(flags)

	skip := func(what, value string) bool {
		err := unresolved(value)
		if err != nil {
			s.unresolved = append(s.unresolved, fmt.Errorf("%s: %w", what, err))
		}
		return err != nil
	}
	err := flags.ParseAll(s.trim(root, args), func(flag *pflag.Flag, value string) error {
		if o.isSet(flag.Name) && unresolved(value) != nil || skip("--"+flag.Name, value) {
			return nil
		}
		return flags.Set(flag.Name, value)
	})
	if err != nil {
		return nil, withHint(command, err)
	}
	stray := slices.DeleteFunc(flags.Args(), func(arg string) bool { return arg == runCommand || skip(arg, arg) })
	if err := noArguments(command, stray); err != nil {
		return nil, err
	}
	s.ownKubeconfig = s.Connection.Kubeconfig != "" || s.Connection.Master != "" || env.kubeconfig != ""
	s.connectAs(o)
	return s, o.copyGiven(flags)
}

// connectAs makes the options reach the API server as those of the caller do.
func (o *Options) connectAs(caller *Options) {
	c := &o.Connection
	c.Kubeconfig, c.Master = caller.Connection.Kubeconfig, caller.Connection.Master
	c.context, c.as = caller.Connection.context, caller.Connection.as
	c.asKubectl = caller.Connection.asKubectl
	o.Environment.kubeconfig = caller.Environment.kubeconfig
	o.Environment.home = caller.Environment.home
	o.Environment.inCluster = caller.Environment.inCluster
}

// copyGiven sets the flags that the command line of o sets.
func (o *Options) copyGiven(to *pflag.FlagSet) error {
	var errs []error
	for _, group := range o.groups {
		group.flags.VisitAll(func(flag *pflag.Flag) {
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
