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

	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/election"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/preflight"
)

const checkHelp = `csi-provisioner check answers whether csi-provisioner will work, and whether it will be crash-safe. It verifies arguments
and environment, the driver, and the RBAC rights, objects and CRDs that they need. It changes nothing.

Usage: csi-provisioner check [flags] deploy/NAME | sts/NAME | ds/NAME | pod/NAME
       csi-provisioner check [flags]

The first form reads the arguments, the environment and the service account from a workload that runs csi-provisioner or
external-provisioner, and impersonates that account. Flags of the sidecar that you add win over those of the workload:

  kubectl csi_provisioner check deploy/NAME -n NAMESPACE

In the sidecar's container, the second form takes the arguments of the running process. Elsewhere, name the driver, the
service account and the arguments:

  kubectl csi_provisioner check --driver=DRIVER --capabilities=CREATE_DELETE_VOLUME \
    --as=system:serviceaccount:NAMESPACE:NAME --leader-election

Exit code: 0 if no check has failed, 1 if one has or the workload cannot be read, 2 for a wrong command line.`

// serviceAccountPrefix, a namespace, ":" and a name are the user name of a service account.
const serviceAccountPrefix = "system:serviceaccount:"

// checkOptions are the flags of the command check.
type checkOptions struct {
	queryOptions
	workload             workload.Ref // zero if the command line has the arguments of the sidecar
	namespace, container string
}

func newCheckOptions(o *Options) *checkOptions {
	const short = "Check arguments, driver and rights before an installation"
	c := &checkOptions{queryOptions: newQueryOptions(o, time.Minute, "check", short, checkHelp)}
	c.own.StringVarP(&c.namespace, "namespace", "n", "",
		"The sidecar's `namespace`. For a workload, empty means that of the kubeconfig's context.")
	c.own.StringVarP(&c.container, "container", "c", "",
		"`Name` of the sidecar's container in the workload, if it is not recognized.")
	c.addDriver()
	c.addCapabilities()
	c.addShared()
	return c
}

// validate does not check the flags of the sidecar: errors in them are part of the answer.
func (o *checkOptions) validate(f *findings) {
	f.namespace("namespace", o.namespace)
	switch {
	case len(o.args) > 1:
		f.errorf("check one workload at a time, not %q", o.args)
	case len(o.args) == 1:
		var err error
		if o.workload, err = workload.ParseRef(o.args[0]); err != nil {
			f.errs = append(f.errs, err)
		}
	case o.container != "":
		f.errorf("--container needs a workload, as in deploy/NAME")
	}
}

// answer implements query. It returns an error with the answer if a check has failed.
func (o *checkOptions) answer(ctx context.Context) (answer, error) {
	a := checkAnswer{Version: reportVersion, Report: preflight.Report{Ready: true}}
	check := o.checkWorkload
	if o.workload.Name == "" {
		check = o.checkCommandLine
	}
	switch err := check(ctx, &a.Report); {
	case err != nil:
		return nil, err
	case a.Works.Verdict == preflight.No:
		return a, errors.New("the sidecar would not work: see the failed checks")
	case !a.Ready:
		return a, errors.New("see the failed checks")
	}
	return a, nil
}

// checkCommandLine checks the sidecar in this container, or else one with the arguments, the environment and the rights
// of this command.
func (o *checkOptions) checkCommandLine(ctx context.Context, report *preflight.Report) error {
	o.adoptProcess()
	clients, err := o.readOnlyClients(ctx)
	if err != nil {
		return err
	}
	env := &o.Environment
	account, impersonates := strings.CutPrefix(o.Connection.as, serviceAccountPrefix)
	if impersonates {
		env.accountNamespace, _, _ = strings.Cut(account, ":")
	}
	env.podNamespace = cmp.Or(o.namespace, env.podNamespace)
	settings := o.preflight(o.checkDriver(ctx, report))
	if impersonates && (o.Capacity.Enabled || o.Node.Enabled) { // our environment is not that of the pod
		report.Add(preflight.Warning, "Arguments",
			"NAMESPACE, POD_NAME and NODE_NAME are taken as set: name the workload to check them")
		env.namespace, env.podName, env.nodeName = settings.CapacityNamespace, "any", "any"
	}
	o.checkArguments(report)
	checkCluster(ctx, report, clients.Core, clients.Core, settings)
	return nil
}

// checkWorkload checks the sidecar of a workload, as if it ran this program.
func (o *checkOptions) checkWorkload(ctx context.Context, report *preflight.Report) error {
	clients, err := o.readOnlyClients(ctx)
	if err != nil {
		return err
	}
	w, err := o.readWorkload(ctx, clients.Core)
	if err != nil {
		return err
	}
	sidecar, err := workload.Find(ctx, clients.Core, w.Pod, o.container)
	if err != nil {
		return fmt.Errorf("%s: %w; give --container, or the arguments of the sidecar in place of the workload", w, err)
	}
	report.Add(preflight.OK, "Workload", "container %s of %s", sidecar.Container.Name, w)
	options, ok := o.checkSidecar(report, sidecar)
	if !ok {
		return nil
	}

	var identity driver.Identity
	if o.driver != "" || o.isSet("csi-address") { // the path in the workload means nothing on this machine
		identity = o.checkDriver(ctx, report)
	} else if name, evidence, err := w.Driver(ctx, clients.Core, options.leaseNamespace()); err != nil {
		report.Add(preflight.Unknown, "Driver", "the driver's name is not known: %v", err)
	} else {
		identity.Name = name
		report.Add(preflight.OK, "Driver", "%s, because %s", name, evidence)
	}

	account, err := o.accountClient(ctx, clients.Core, sidecar)
	if err != nil {
		return err
	}
	settings := options.preflight(identity)
	settings.Workload, settings.Sidecar = w, sidecar
	checkCluster(ctx, report, clients.Core, account, settings)
	return nil
}

func (o *checkOptions) readWorkload(ctx context.Context, client kubernetes.Interface) (*workload.Workload, error) {
	namespace, err := cluster.Namespace(ctx, o.address())
	if err != nil {
		return nil, err
	}
	if len(o.address().Kubeconfigs) == 0 {
		namespace = o.podNamespace()
	}
	return workload.Get(ctx, client, cmp.Or(o.namespace, namespace), o.workload)
}

// checkSidecar checks the arguments of a workload's sidecar. ok is false if nothing else can be checked.
func (o *checkOptions) checkSidecar(report *preflight.Report, sidecar *workload.Sidecar) (_ *Options, ok bool) {
	options, err := o.ofSidecar(sidecar)
	if err != nil {
		report.Add(preflight.Failed, "Arguments", "%v", err)
		report.AddObstacle(preflight.Unknown, "Rights", "not checked, because they depend on the arguments")
		return nil, false
	}
	for _, err := range options.unresolved {
		report.AddObstacle(preflight.Unknown, "Arguments", "%v; add the flag that it sets to this command", err)
	}
	options.checkArguments(report)
	if options.ownKubeconfig {
		report.AddObstacle(preflight.Unknown, "APIServer",
			"the sidecar has a kubeconfig of its own and may serve another cluster: run check in its container")
	}
	return options.Options, !options.ownKubeconfig
}

// accountClient returns a client with the rights of the sidecar's service account.
func (o *checkOptions) accountClient(
	ctx context.Context, own kubernetes.Interface, sidecar *workload.Sidecar,
) (kubernetes.Interface, error) {
	user := serviceAccountPrefix + sidecar.Namespace + ":" + sidecar.ServiceAccount
	if preflight.User(ctx, own) == user {
		return own, nil // impersonating oneself needs a right too
	}
	impersonating := *o.Options
	impersonating.Connection.as = user
	clients, err := impersonating.readOnlyClients(ctx)
	if err != nil {
		return nil, err
	}
	return clients.Core, nil
}

func (o *Options) checkArguments(report *preflight.Report) {
	warnings, err := o.Validate()
	if err != nil {
		for line := range strings.SplitSeq(err.Error(), "\n") {
			report.Add(preflight.Failed, "Arguments", "%s", line)
		}
	}
	for _, warning := range warnings {
		report.Add(preflight.Warning, "Arguments", "%s", warning)
	}
}

// checkDriver returns the identity of the driver from its socket or from flags. Capabilities that are not known are
// nil.
func (o *checkOptions) checkDriver(ctx context.Context, report *preflight.Report) driver.Identity {
	const kind = "Driver"
	if o.driver != "" && !o.own.Changed("capabilities") {
		report.Add(preflight.OK, kind, "%s, because --driver names it", o.driver)
		return driver.Identity{Name: o.driver}
	}
	identity, d, err := o.connectDriver(ctx)
	if d != nil {
		defer d.Close()
	}
	switch has := capabilitiesOf(identity, o.gates()); {
	case err != nil:
		report.AddObstacle(preflight.Failed, kind, "%v", err)
	case !has.ControllerService || !has.CreateDeleteVolume:
		report.Add(preflight.Failed, kind,
			"%s lacks the capability CONTROLLER_SERVICE or CREATE_DELETE_VOLUME: it provisions nothing", identity.Name)
	default:
		report.Add(preflight.OK, kind, "%s has %s", identity.Name, strings.Join(capabilityNames(identity), ", "))
	}
	return identity
}

func checkCluster(
	ctx context.Context, report *preflight.Report, client, account kubernetes.Interface, s preflight.Settings,
) {
	report.Driver = s.Driver
	facts, err := preflight.ReadAs(ctx, client, account, s)
	if err != nil {
		report.AddObstacle(preflight.Failed, "APIServer", "%v", err)
		return
	}
	report.Evaluate(s, facts)
}

// preflight returns the settings of the checks.
func (o *Options) preflight(identity driver.Identity) preflight.Settings {
	gates, env := o.gates(), &o.Environment
	has := capabilitiesOf(identity, gates)
	unknown := identity.Controller == nil
	_, port, _ := net.SplitHostPort(o.HTTP.address())
	return preflight.Settings{
		Driver:              identity.Name,
		CapabilitiesUnknown: unknown,
		Topology:            (has.Topology || unknown) && gates.Topology,
		Snapshots:           has.Snapshot || unknown,
		Attachments:         has.PublishUnpublish || unknown,
		Modify:              (has.Modify || unknown) && gates.VolumeAttributesClass,

		AttributesGate: gates.VolumeAttributesClass && gates.VolumeAttributesClassSet,
		CrossNamespace: gates.CrossNamespaceVolumeDataSource,

		LeaderElection:  o.Election.Enabled,
		OperationLeases: o.Work.OperationLeases,
		Namespace:       o.leaseNamespace(),
		Lease:           election.LeaseName(identity.Name),

		Capacity:          o.Capacity.Enabled,
		CapacityNamespace: cmp.Or(env.namespace, o.podNamespace()),
		OwnerLevel:        o.Capacity.OwnerLevel,

		Node:          o.Node.Enabled,
		NodeImmediate: o.Node.ImmediateBinding,
		NodeCleanup:   o.Node.Cleanup,

		Pod:          cmp.Or(env.podName, env.accountPod.Name),
		PodNamespace: o.podNamespace(),
		Port:         port,
		DrainTimeout: o.Work.DrainTimeout,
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
	fmt.Fprintf(w, "\nWill it work?\t%s\n", a.Works)
	fmt.Fprintf(w, "Will it be crash-safe?\t%s\n", a.CrashSafe)
}
