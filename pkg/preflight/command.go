package preflight

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/election"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

const checkHelp = `csi-provisioner check reports whether the sidecar is set up to work and
to be crash-safe. It verifies the arguments, environment, pods and driver, and
the RBAC permissions, objects and CRDs that they need. For each StorageClass, it
shows what happens when a new PVC is deleted, and warns about invalid settings.
Use -o wide to see the checks that passed.

It changes nothing and creates no volume. If the driver or a policy rejects
requests, status shows that.

Usage: csi-provisioner check [flags] (deploy|sts|ds|pod)/NAME
       csi-provisioner check [flags]

The first form reads the arguments, environment and service account from a
workload that runs this sidecar or external-provisioner, and impersonates that
account. Any sidecar flags that you add override the workload's flags:

  kubectl csi-provisioner check deploy/NAME -n NAMESPACE

In the sidecar's container, the second form uses the arguments of the running
process. Anywhere else, specify the driver, service account and arguments:

  kubectl csi-provisioner check --driver=DRIVER \
    --capabilities=CREATE_DELETE_VOLUME \
    --as=system:serviceaccount:NAMESPACE:NAME --leader-election

Exit code: 0 if no check failed, 1 if a check failed or the workload cannot be
read, 2 for an invalid command line. With --serving, it is 0 only if this
sidecar is serving the driver now.`

// serviceAccountPrefix, a namespace, ":" and a name are the user name of a service account.
const serviceAccountPrefix = "system:serviceaccount:"

// command has the flags of the command check.
type command struct {
	query.Base
	workload               workload.Ref // zero if the command line has the arguments of the sidecar
	namespace, container   string
	serving, untilYes      bool
	printRole, printRights bool
}

// NewCommand returns the command check of csi-provisioner. Only package app can use it.
func NewCommand(o *options.Options) query.Command {
	const short = "Check a sidecar's arguments, driver and RBAC permissions"
	c := &command{Base: query.NewBase(o, time.Minute, "check", short, checkHelp)}
	c.Own.StringVarP(&c.namespace, "namespace", "n", "",
		"The sidecar's `namespace`. For a workload, the default is the namespace of the current context.")
	c.Own.StringVarP(&c.container, "container", "c", "",
		"`Name` of the sidecar's container in the workload, if it is not recognized.")
	c.Own.BoolVar(&c.serving, "serving", false,
		"Confirm a migration: fail unless the rollout is complete and csi-provisioner is serving the driver from this workload.")
	c.Own.BoolVar(&c.untilYes, "until-yes", false,
		"With --serving, repeat the checks until csi-provisioner serves the driver, for at most --wait.")
	c.Own.BoolVar(&c.printRights, "print-rights", false,
		"Instead of checking, print manifests with the roles and bindings needed for Leases, and for delete delays and rebinding in the driver's StorageClasses.")
	c.Own.BoolVar(&c.printRole, "print-role", false,
		"Instead of checking, print manifests with the Role for Leases and its binding to the workload's service account.")
	c.AddDriver()
	c.AddCapabilities()
	c.AddShared()
	return c
}

// ValidateArgs does not check the flags of the sidecar: errors in them are part of the answer.
func (o *command) ValidateArgs(f *options.Findings) {
	f.Namespace("namespace", o.namespace)
	switch {
	case len(o.Args) > 1:
		f.Errorf("check one workload at a time, not %q", o.Args)
	case len(o.Args) == 1:
		var err error
		if o.workload, err = workload.ParseRef(o.Args[0]); err != nil {
			f.Errs = append(f.Errs, err)
		}
	case o.container != "":
		f.Errorf("--container needs a workload, such as deploy/NAME")
	case o.serving || o.prints():
		f.Errorf("--serving, --print-rights and --print-role need a workload, such as deploy/NAME")
	}
	printsBoth := o.printRole && o.printRights
	if printsBoth || (o.serving && o.prints()) {
		f.Errorf("specify only one of --serving, --print-rights and --print-role")
	}
	if o.untilYes && !o.serving {
		f.Errorf("--until-yes needs --serving")
	}
}

// prints reports whether roles are printed in place of the checks.
func (o *command) prints() bool { return o.printRole || o.printRights }

// Answer implements query.Command. It returns an error with the answer if a check has failed.
func (o *command) Answer(ctx context.Context) (query.Answer, error) {
	var a *checkAnswer
	var err error
	switch {
	case o.prints():
		return o.roles(ctx)
	case o.untilYes:
		a, err = awaitServing(ctx, o.check, os.Stderr)
	default:
		a, err = o.check(ctx)
	}
	switch {
	case a == nil:
		return nil, err
	case o.serving && a.Serving.Verdict != Yes:
		return a, errors.Join(errors.New("could not confirm that csi-provisioner serves the driver"), err)
	case o.serving: // A fault that leaves it serving, such as one of a single class, is older than the swap.
		return a, nil
	case a.Works.Verdict == No:
		return a, errors.New("the sidecar would not work: see the failed checks")
	case !a.Ready:
		return a, errors.New("see the failed checks")
	}
	return a, nil
}

// check makes all checks once. It returns an error only if there is no answer.
func (o *command) check(ctx context.Context) (*checkAnswer, error) {
	a := &checkAnswer{Version: query.ReportVersion, Report: Report{Ready: true}, besideSidecar: o.BesideSidecar}
	check := o.checkWorkload
	if o.workload.Name == "" {
		check = o.checkCommandLine
	}
	if err := check(ctx, a); err != nil {
		return nil, err
	}
	if o.serving && a.Serving == nil {
		a.Serving = &Answer{Verdict: Undecided, Reason: "the checks have ended early: " + a.Works.Reason}
	}
	return a, nil
}

// checkCommandLine checks the sidecar in this container, or else one with the arguments, the environment and the rights
// of this command.
func (o *command) checkCommandLine(ctx context.Context, a *checkAnswer) error {
	report := &a.Report
	delayGiven := o.IsSet("delete-delay") // The next line adds the flags of the running sidecar.
	o.AdoptProcess()
	clients, err := query.ReadOnlyClients(ctx, o.Options)
	if err != nil {
		return err
	}
	env := &o.Environment
	account, impersonates := strings.CutPrefix(o.Connection.As, serviceAccountPrefix)
	if impersonates {
		env.AccountNamespace, _, _ = strings.Cut(account, ":")
	}
	env.PodNamespace = cmp.Or(o.namespace, env.PodNamespace)
	settings := settingsOf(o.Options, o.checkDriver(ctx, report))
	if impersonates && (o.Capacity.Enabled || o.Node.Enabled) { // our environment is not that of the pod
		report.Add(Warning, "Arguments",
			"NAMESPACE, POD_NAME and NODE_NAME are assumed to be set: specify the workload to check them")
		env.Namespace, env.PodName, env.NodeName = settings.CapacityNamespace, "any", "any"
	}
	checkArguments(o.Options, report)
	settings.beside, settings.delayGiven, settings.caller = o.BesideSidecar, delayGiven, o.Options
	o.checkCluster(ctx, a, clients, clients, settings)
	return nil
}

// checkWorkload checks the sidecar of a workload, as if it ran this program.
func (o *command) checkWorkload(ctx context.Context, a *checkAnswer) error {
	report := &a.Report
	clients, err := query.ReadOnlyClients(ctx, o.Options)
	if err != nil {
		return err
	}
	w, sidecar, err := o.readSidecar(ctx, clients.Core)
	if err != nil {
		return err
	}
	report.Add(OK, "Workload", "container %s of %s", sidecar.Container.Name, w)
	opts, ok := o.checkSidecar(report, sidecar)
	if !ok {
		return nil
	}

	deployed := readDeployed(ctx, clients.Core, w, sidecar, opts)
	identity := o.identify(ctx, report, clients.Caches, deployed)
	account, err := o.accountClients(ctx, clients, sidecar)
	if err != nil {
		return err
	}
	settings := settingsOf(opts.Options, identity)
	settings.Workload, settings.Sidecar, settings.deployed = w, sidecar, deployed
	settings.changed = slices.ContainsFunc(o.Given(), changesSidecar.MatchString)
	settings.socket, settings.delayGiven = o.socketOf(sidecar, opts), o.IsSet("delete-delay")
	o.checkCluster(ctx, a, clients, account, settings)
	return nil
}

// socketOf returns the socket that the sidecar opens in its container, "" if that is not known.
func (o *command) socketOf(sidecar *workload.Sidecar, opts *options.Sidecar) string {
	if o.IsSet("csi-address") || len(sidecar.Env.Missing) > 0 || sidecar.Env.Unresolved(strings.Join(sidecar.Args, " ")) != nil {
		return ""
	}
	return opts.Connection.CSIAddress
}

// readDeployed returns the workload with its pods.
func readDeployed(
	ctx context.Context, client kubernetes.Interface, w *workload.Workload, sidecar *workload.Sidecar, opts *options.Sidecar,
) *locate.Deployed {
	d := &locate.Deployed{Workload: w, Container: sidecar.Container, Options: opts}
	d.Pods, d.PodsErr = w.Pods(ctx, client)
	return d
}

// identify returns the driver of a workload, and adds one check that says how it is known, or why it is not.
func (o *command) identify(ctx context.Context, report *Report, client kubernetes.Interface, d *locate.Deployed) driver.Identity {
	if o.Driver != "" || o.IsSet("csi-address") { // the path in the workload means nothing on this machine
		return o.checkDriver(ctx, report)
	}
	return driver.Identity{Name: o.findDriver(ctx, report, client, d)}
}

// findDriver returns the driver that status finds for the workload, "" for none.
func (o *command) findDriver(ctx context.Context, report *Report, client kubernetes.Interface, d *locate.Deployed) string {
	const kind, unknown = "Driver", "the driver's name is not known: "
	inventory := locate.Survey{Client: client, Caller: o.Options, Fallback: d.Pod.Namespace, SkipRights: true}.Read(ctx)
	switch inventory.Identify(d); {
	case d.Driver != "":
		report.Add(OK, kind, "%s, because %s", d.Driver, d.Evidence)
	case d.Lease != nil:
		report.Add(Unknown, kind, unknown+"no CSIDriver object or StorageClass names the driver of its leader lease")
	case len(d.Candidates) > 0:
		report.Add(Unknown, kind, unknown+"add --driver=%s", strings.Join(d.Candidates, " or --driver="))
	case inventory.Err() != nil:
		report.Add(Unknown, kind, unknown+"%s", strings.ReplaceAll(inventory.Err().Error(), "\n", "; "))
	default:
		report.Add(Unknown, kind, unknown+"no CSIDriver object or StorageClass names a driver")
	}
	return d.Driver
}

// changesSidecar matches some flags. If the user overrides one of them, the running pods say nothing about the new
// configuration.
var changesSidecar = regexp.MustCompile(
	`^--(leader-election|http-endpoint|metrics-address|feature-gates|node-deployment|\w+-topology|topology-)`)

func (o *command) readSidecar(ctx context.Context, client kubernetes.Interface) (*workload.Workload, *workload.Sidecar, error) {
	namespace, err := cluster.Namespace(ctx, o.Address())
	if err != nil {
		return nil, nil, err
	}
	if len(o.Address().Kubeconfigs) == 0 {
		namespace = o.PodNamespace()
	}
	w, err := workload.Get(ctx, client, cmp.Or(o.namespace, namespace), o.workload)
	if apierrors.IsForbidden(err) {
		return nil, nil, fmt.Errorf("%w; you need permission to get %ss in that namespace", err, strings.ToLower(string(o.workload.Kind)))
	} else if err != nil {
		return nil, nil, err
	}
	sidecar, err := workload.Find(ctx, client, w.Pod, o.container)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w; specify --container, or pass the sidecar's arguments instead of the workload", w, err)
	}
	return w, sidecar, nil
}

// checkSidecar checks the arguments of a workload's sidecar. ok is false if nothing else can be checked.
func (o *command) checkSidecar(report *Report, sidecar *workload.Sidecar) (_ *options.Sidecar, ok bool) {
	opts, err := o.OfSidecar(sidecar)
	misfit := err
	if err == nil && lacksSocket(sidecar.Container, o.socketOf(sidecar, opts)) {
		misfit = fmt.Errorf("no volume contains the socket %s", opts.Connection.CSIAddress)
	}
	// A program that embeds the sidecar has flags of its own, and may set any option in its code.
	if misfit != nil && sidecar.MayBeEmbedded() {
		report.AddObstacle(Unknown, "Arguments", "container %s may be a driver that embeds the sidecar: instead of the workload, "+
			"specify --driver, --capabilities, --as=%s and its options as flags. If it is a standalone sidecar, it would fail: %v",
			sidecar.Container.Name, sidecar.User(), misfit)
		return nil, false
	}
	if err != nil {
		report.Add(Failed, "Arguments", "%v", err)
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
	}
	return opts, !opts.OwnKubeconfig
}

// accountClients returns clients with the rights of the sidecar's service account.
func (o *command) accountClients(
	ctx context.Context, own *cluster.Clients, sidecar *workload.Sidecar,
) (*cluster.Clients, error) {
	user := sidecar.User()
	if User(ctx, own.Core) == user {
		return own, nil // impersonating oneself needs a right too
	}
	impersonating := *o.Options
	impersonating.Connection.As, impersonating.AsGroups = user, nil // The caller's groups would add their permissions.
	return query.ReadOnlyClients(ctx, &impersonating)
}

func checkArguments(o *options.Options, report *Report) {
	warnings, err := o.Validate()
	if err != nil {
		for line := range strings.SplitSeq(err.Error(), "\n") {
			report.Add(Failed, "Arguments", "%s", line)
		}
	}
	for _, warning := range warnings {
		result := Warning
		if warning == o.Work.MissingWorkers() {
			result = Failed
		}
		report.Add(result, "Arguments", "%s", warning)
	}
}

// checkDriver returns the identity of the driver from its socket or from flags. Capabilities that are not known are
// nil.
func (o *command) checkDriver(ctx context.Context, report *Report) driver.Identity {
	const kind = "Driver"
	if o.Driver != "" && !o.Own.Changed("capabilities") {
		report.Add(OK, kind, "%s, because --driver names it", o.Driver)
		return driver.Identity{Name: o.Driver}
	}
	identity, d, err := o.ConnectDriver(ctx)
	if d != nil {
		defer d.Close()
	}
	switch has := options.CapabilitiesOf(identity, o.Gates()); {
	case o.BesideSidecar && errors.Is(err, fs.ErrPermission): // the sidecar is the same user
		report.add(impact{result: Failed, works: No, crashSafe: Undecided}, kind, "%v", err)
	case err != nil:
		report.AddObstacle(Failed, kind, "%v", err)
	case !has.ControllerService || !has.CreateDeleteVolume:
		report.Add(Failed, kind,
			"%s lacks the capability CONTROLLER_SERVICE or CREATE_DELETE_VOLUME, so it cannot provision volumes", identity.Name)
	default:
		report.Add(OK, kind, "%s has %s", identity.Name, strings.Join(query.CapabilityNames(identity), ", "))
	}
	return identity
}

// checkCluster reads the facts with the caller's own clients and with those of the sidecar's account, and evaluates them.
func (o *command) checkCluster(ctx context.Context, a *checkAnswer, own, account *cluster.Clients, s Settings) {
	a.Driver = s.Driver
	facts, err := ReadAs(ctx, own.Core, account.Core, s)
	if err != nil {
		a.AddObstacle(Failed, "APIServer", "%v", err)
		return
	}
	facts.secrets = secretObstacles(ctx, account.Metadata, classesOf(s.Driver, facts.Classes), facts.notImpersonated)
	facts.leaders = readLeaders(ctx, locate.Survey{Client: own.Caches, Caller: o.Options, SkipRights: true}, s)
	if s.deployed != nil {
		facts.logErr = s.deployed.ReadLog(ctx, own.Core)
	}
	a.Evaluate(s, facts)
	a.printRights = o.rightsCommand(s, facts)
	if o.serving {
		a.Serving = new(serving(s, facts, a.Works))
	}
	// The claims come last, so that a list which outlasts --wait changes no answer.
	facts.claims = readClaimMistakes(ctx, own.Caches, classesOf(s.Driver, facts.Classes))
	a.fates = a.noteRetention(s, facts)
}

// settingsOf returns the settings of the checks.
func settingsOf(o *options.Options, identity driver.Identity) Settings {
	gates, env := o.Gates(), &o.Environment
	has := options.CapabilitiesOf(identity, gates)
	unknown := identity.Controller == nil
	_, port, _ := net.SplitHostPort(o.HTTP.Endpoint())
	return Settings{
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
		Namespace:       o.LeaseNamespace(),
		Lease:           election.LeaseName(identity.Name),

		Capacity:          o.Capacity.Enabled,
		CapacityNamespace: cmp.Or(env.Namespace, o.PodNamespace()),
		OwnerLevel:        o.Capacity.OwnerLevel,

		Node:          o.Node.Enabled,
		NodeImmediate: o.Node.ImmediateBinding,
		NodeCleanup:   o.Node.Cleanup,

		Pod:          cmp.Or(env.PodName, env.AccountPod.Name),
		PodNamespace: o.PodNamespace(),
		Port:         port,
		DrainTimeout: o.Work.DrainTimeout,

		noImmediateTopology: !o.Provisioning.ImmediateTopology,
		topologyOptional:    o.Provisioning.TopologyOptional,
		socket:              o.Connection.CSIAddress,
		deleteDelay:         o.Provisioning.DeleteDelay,
		naming:              namingOf(o.Provisioning.Settings),
	}
}
