package check

// This file finds the sidecar in the workload that the user has named, and validates the
// sidecar's arguments.

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// readSidecar reads the workload that the command line names, and finds the sidecar in its pod
// template.
func (c *command) readSidecar(
	ctx context.Context, client kubernetes.Interface,
) (*workload.Workload, *workload.Sidecar, error) {
	defaultNamespace, err := cluster.Namespace(ctx, c.Address())
	if err != nil {
		return nil, nil, err
	}
	if len(c.Address().Kubeconfigs) == 0 {
		defaultNamespace = c.PodNamespace()
	}

	target, err := workload.Get(ctx, client, cmp.Or(c.namespace, defaultNamespace), c.workload)
	if apierrors.IsForbidden(err) {
		kind := strings.ToLower(string(c.workload.Kind))
		return nil, nil, fmt.Errorf("%w; you need permission to get %ss in that namespace", err, kind)
	}
	if err != nil {
		return nil, nil, err
	}

	sidecar, err := workload.Find(ctx, client, target.Pod, c.container)
	if err != nil {
		return nil, nil, fmt.Errorf(
			"%s: %w; specify --container, or pass the sidecar's arguments instead of the workload", target, err)
	}
	return target, sidecar, nil
}

// readDeployed lists the pods of a workload, and returns them together with the workload and the
// sidecar's options. An error is stored in the result's PodsErr.
func readDeployed(
	ctx context.Context, client kubernetes.Interface,
	target *workload.Workload, sidecar *workload.Sidecar, opts *options.Sidecar,
) *locate.Deployed {
	deployed := &locate.Deployed{Workload: target, Container: sidecar.Container, Options: opts}
	deployed.Pods, deployed.PodsErr = target.Pods(ctx, client)
	return deployed
}

// checkSidecar parses and validates the arguments of a workload's sidecar, and returns its options.
// If canContinue is false, nothing else can be checked, and the report says why.
func (c *command) checkSidecar(report *Report, sidecar *workload.Sidecar) (opts *options.Sidecar, canContinue bool) {
	opts, parseErr := sidecar.Options(c.Options)

	// standaloneErr is why the container would fail if it ran the standalone sidecar.
	standaloneErr := parseErr
	if parseErr == nil && lacksSocketVolume(sidecar.Container, c.socketOf(sidecar, opts)) {
		standaloneErr = fmt.Errorf("no volume contains the socket %s", opts.Connection.CSIAddress)
	}
	if standaloneErr != nil && sidecar.MayBeEmbedded() {
		// A program that embeds the sidecar has its own flags, and may set any option in its code.
		report.AddObstacle(Unknown, "Arguments",
			"container %s may be a driver that embeds the sidecar: instead of the workload, "+
				"specify --driver, --capabilities, --as=%s and its options as flags. "+
				"If it is a standalone sidecar, it would fail: %v",
			sidecar.Container.Name, sidecar.User(), standaloneErr)
		return nil, false
	}
	if parseErr != nil {
		report.Add(Failed, "Arguments", "%v", parseErr)
		report.AddObstacle(Unknown, "Rights", "not checked, because they depend on the arguments")
		return nil, false
	}

	for _, err := range opts.Unresolved {
		report.AddObstacle(Unknown, "Arguments", "%v; add the flag that it sets to this command", err)
	}
	checkArguments(opts.Options, report)

	if opts.OwnKubeconfig {
		report.AddObstacle(Unknown, "APIServer",
			"the sidecar has its own kubeconfig and might serve another cluster: run check in its container")
		return opts, false
	}
	return opts, true
}

// checkArguments adds a check for each error and warning that the sidecar would print at its start.
func checkArguments(opts *options.Options, report *Report) {
	warnings, err := opts.Validate()
	if err != nil {
		for line := range strings.SplitSeq(err.Error(), "\n") {
			report.Add(Failed, "Arguments", "%s", line)
		}
	}

	for _, warning := range warnings {
		result := Warning
		if warning == opts.Work.MissingWorkers() {
			// The sidecar starts without workers, but then it doesn't provision or doesn't delete.
			result = Failed
		}
		report.Add(result, "Arguments", "%s", warning)
	}
}

// socketOf returns the address of the socket that the sidecar opens in its container, or "" if the
// address is unknown.
func (c *command) socketOf(sidecar *workload.Sidecar, opts *options.Sidecar) string {
	if c.IsSet("csi-address") {
		// The user's flag names a socket on this machine, and hides the workload's flag.
		return ""
	}

	args := strings.Join(sidecar.Args, " ")
	if len(sidecar.Env.Missing) > 0 || sidecar.Env.Unresolved(args) != nil {
		// The address may come from a variable whose value is unknown.
		return ""
	}
	return opts.Connection.CSIAddress
}
