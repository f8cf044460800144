package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/election"
	"github.com/csi-sidecars/external-provisioner/pkg/preflight"
)

const checkHelp = `csi-provisioner check verifies the arguments and environment of the sidecar, its driver, and the RBAC rights, objects
and CRDs that it needs. It changes nothing.

Usage: csi-provisioner check [flags]

Pass the arguments of the sidecar, or of the external-provisioner to replace, and run it in the same pod, with the same
service account. Elsewhere, name the driver and impersonate the service account:

  kubectl csi_provisioner check --driver=DRIVER --capabilities=CREATE_DELETE_VOLUME \
    --as=system:serviceaccount:NAMESPACE:NAME --leader-election-namespace=NAMESPACE

Exit code: 0 when nothing is missing that the sidecar needs, 1 when something is, 2 for a wrong command line.`

// checkOptions are the flags of the command check.
type checkOptions struct{ queryOptions }

func newCheckOptions(o *Options) *checkOptions {
	c := &checkOptions{newQueryOptions(o, time.Minute, "check", "Check arguments, driver and rights before an installation", checkHelp)}
	c.addDriver()
	c.addCapabilities()
	c.addShared()
	return c
}

// validate does not check the flags of the sidecar: errors in them are part of the answer.
func (o *checkOptions) validate(f *findings) {
	if len(o.args) > 0 {
		f.errorf("check takes no arguments, delete %q", o.args)
	}
}

// answer implements query. It returns an error with the answer if a check has failed.
func (o *checkOptions) answer(ctx context.Context) (answer, error) {
	a := checkAnswer{Version: reportVersion, Report: preflight.Report{Ready: true}}
	report := &a.Report
	warnings, err := o.Validate()
	if err != nil {
		for line := range strings.SplitSeq(err.Error(), "\n") {
			report.Add(preflight.Failed, "Arguments", "%s", line)
		}
	}
	for _, warning := range warnings {
		report.Add(preflight.Warning, "Arguments", "%s", warning)
	}
	identity := o.checkDriver(ctx, report)
	clients, err := o.readOnlyClients(ctx)
	if err != nil {
		return nil, err
	}
	settings := o.preflight(identity)
	facts, err := preflight.Read(ctx, clients.Core, settings)
	if err != nil {
		report.Add(preflight.Failed, "APIServer", "%v", err)
	} else {
		report.Evaluate(settings, facts)
	}
	if !report.Ready {
		return a, errors.New("the sidecar would not work: see the failed checks")
	}
	return a, nil
}

// checkDriver connects to the driver and returns its identity.
func (o *checkOptions) checkDriver(ctx context.Context, report *preflight.Report) driver.Identity {
	const kind = "Driver"
	identity, d, err := o.connectDriver(ctx)
	if d != nil {
		defer d.Close()
	}
	report.Driver = identity.Name
	switch has := capabilitiesOf(identity, o.gates()); {
	case err != nil:
		report.Add(preflight.Failed, kind, "%v", err)
	case !has.ControllerService || !has.CreateDeleteVolume:
		report.Add(preflight.Failed, kind, "%s lacks the capability CONTROLLER_SERVICE or CREATE_DELETE_VOLUME: it provisions nothing", identity.Name)
	default:
		report.Add(preflight.OK, kind, "%s has %s", identity.Name, strings.Join(capabilityNames(identity), ", "))
	}
	return identity
}

// preflight returns the settings of the checks.
func (o *checkOptions) preflight(identity driver.Identity) preflight.Settings {
	has, gates, env := capabilitiesOf(identity, o.gates()), o.gates(), &o.Environment
	_, port, _ := net.SplitHostPort(o.HTTP.address())
	return preflight.Settings{
		Driver: identity.Name, Topology: has.Topology, Snapshots: has.Snapshot, Attachments: has.PublishUnpublish,
		Modify:         has.Modify && gates.VolumeAttributesClass,
		LeaderElection: o.Election.Enabled, OperationLeases: o.Work.OperationLeases, Capacity: o.Capacity.Enabled, OwnerLevel: o.Capacity.OwnerLevel,
		CrossNamespace: gates.CrossNamespaceVolumeDataSource,
		Node:           o.Node.Enabled, NodeImmediate: o.Node.ImmediateBinding, NodeCleanup: o.Node.Cleanup,
		Namespace: o.leaseNamespace(), CapacityNamespace: cmp.Or(env.namespace, o.podNamespace()), Lease: election.LeaseName(identity.Name),
		Pod: cmp.Or(env.podName, env.accountPod.Name), PodNamespace: o.podNamespace(), Port: port, DrainTimeout: o.Work.DrainTimeout,
	}
}

// checkAnswer is the JSON output. Its names are API.
type checkAnswer struct {
	Version int `json:"version"`
	preflight.Report
}

// writeTable implements answer.
func (a checkAnswer) writeTable(w io.Writer, _ bool) {
	fmt.Fprintln(w, "RESULT\tCHECK\tMESSAGE")
	for _, check := range a.Checks {
		fmt.Fprintf(w, "%s\t%s\t%s\n", check.Result, check.Type, check.Message)
	}
}
