package workload

import (
	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// Options returns the options that the sidecar gets from its arguments and environment. A flag that is
// set in caller, the options of the diagnostic command, overrides the sidecar's flag. Options fails if
// the sidecar could not parse its command line. Validate finds other mistakes.
func (s *Sidecar) Options(caller *options.Options) (*options.Sidecar, error) {
	var unresolved []error
	getenv := func(name string) string {
		value, err := s.Env.Lookup(name)
		if err != nil {
			unresolved = append(unresolved, err)
		}
		return value
	}
	env := options.Environment{
		Kubeconfig:       getenv("KUBECONFIG"),
		NodeName:         getenv("NODE_NAME"),
		Namespace:        getenv("NAMESPACE"),
		PodName:          getenv("POD_NAME"),
		PodNamespace:     getenv("POD_NAMESPACE"),
		AccountNamespace: s.Namespace,
		AccountPod:       process.Pod{Name: s.Pod.Name},
	}

	opts, err := caller.OfArguments(s.Args, env, s.Env.Unresolved)
	if err != nil {
		return nil, err
	}
	opts.Unresolved = append(opts.Unresolved, unresolved...)
	return opts, nil
}
