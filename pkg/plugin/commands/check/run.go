package check

// This file runs all checks once. It derives the sidecar's Settings from a workload or from the
// command line, reads the ClusterFacts from the cluster, and has them evaluated.

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// serviceAccountPrefix begins the user name of a service account. NAMESPACE:NAME follows it.
const serviceAccountPrefix = "system:serviceaccount:"

// behaviorChangingFlag matches the flags for leader election, the HTTP port, feature gates, node
// deployment and topology. If the user overrides one of them, the running pods say nothing about
// the new configuration.
var behaviorChangingFlag = regexp.MustCompile(
	`^--(leader-election|http-endpoint|metrics-address|feature-gates|node-deployment|\w+-topology|topology-)`)

// runChecks runs all checks once. A failed check is part of the answer, so runChecks returns an
// error only if there is no answer at all.
func (c *command) runChecks(ctx context.Context) (*checkAnswer, error) {
	answer := &checkAnswer{
		Version:            query.ReportVersion,
		Ready:              true,
		inSidecarContainer: c.BesideSidecar,
	}

	var err error
	if c.workload.Name == "" {
		err = c.runForCommandLine(ctx, answer)
	} else {
		err = c.runForWorkload(ctx, answer)
	}
	if err != nil {
		return nil, err
	}

	if c.serving && answer.Serving == nil {
		answer.Serving = &Answer{Verdict: Undecided, Reason: "the checks have ended early: " + answer.Works.Reason}
	}
	return answer, nil
}

// runForCommandLine checks the sidecar that runs in this container. If there is none, it checks a
// hypothetical sidecar with the arguments, environment and permissions of this command.
func (c *command) runForCommandLine(ctx context.Context, answer *checkAnswer) error {
	// Test the flag before AdoptProcess, which adds the flags of the running sidecar.
	deleteDelayOverridden := c.IsSet("delete-delay")
	c.AdoptProcess()

	clients, err := query.ReadOnlyClients(ctx, c.Options)
	if err != nil {
		return err
	}

	env := &c.Environment
	account, impersonatesAccount := strings.CutPrefix(c.Connection.As, serviceAccountPrefix)
	if impersonatesAccount {
		env.AccountNamespace, _, _ = strings.Cut(account, ":")
	}
	env.PodNamespace = cmp.Or(c.namespace, env.PodNamespace)

	report := &answer.Report
	identity := c.checkDriver(ctx, report)
	settings := settingsOf(c.Options, identity)
	settings.inSidecarContainer = c.BesideSidecar
	settings.deleteDelayOverridden = deleteDelayOverridden
	settings.callerOptions = c.Options

	needsPodEnvironment := c.Capacity.Enabled || c.Node.Enabled
	if impersonatesAccount && needsPodEnvironment {
		// This process doesn't have the pod's environment, so placeholders stand in for it while
		// the arguments are validated.
		report.Add(Warning, "Arguments",
			"NAMESPACE, POD_NAME and NODE_NAME are assumed to be set: specify the workload to check them")
		env.Namespace = settings.CapacityNamespace
		env.PodName = "any"
		env.NodeName = "any"
	}
	checkArguments(c.Options, report)

	c.checkCluster(ctx, answer, clients, clients, settings)
	return nil
}

// runForWorkload checks the sidecar of a workload as if it ran csi-provisioner, even if it still
// runs external-provisioner.
func (c *command) runForWorkload(ctx context.Context, answer *checkAnswer) error {
	callerClients, err := query.ReadOnlyClients(ctx, c.Options)
	if err != nil {
		return err
	}
	target, sidecar, err := c.readSidecar(ctx, callerClients.Core)
	if err != nil {
		return err
	}

	report := &answer.Report
	report.Add(OK, "Workload", "container %s of %s", sidecar.Container.Name, target)
	opts, canContinue := c.checkSidecar(report, sidecar)
	if !canContinue {
		return nil
	}

	deployed := readDeployed(ctx, callerClients.Core, target, sidecar, opts)
	identity, inventory := c.identifyDriver(ctx, report, callerClients, deployed)
	accountClients, err := c.serviceAccountClients(ctx, callerClients, sidecar)
	if err != nil {
		return err
	}

	settings := settingsOf(opts.Options, identity)
	settings.Workload = target
	settings.Sidecar = sidecar
	settings.deployed = deployed
	if inventory != nil && inventory.Err() == nil {
		settings.inventory = inventory
	}
	settings.socket = c.socketOf(sidecar, opts)
	settings.argsOverridden = slices.ContainsFunc(c.Given(), behaviorChangingFlag.MatchString)
	settings.deleteDelayOverridden = c.IsSet("delete-delay")

	c.checkCluster(ctx, answer, callerClients, accountClients, settings)
	return nil
}

// serviceAccountClients returns clients with the permissions of the sidecar's service account.
func (c *command) serviceAccountClients(
	ctx context.Context, caller *cluster.Clients, sidecar *workload.Sidecar,
) (*cluster.Clients, error) {
	user := sidecar.User()
	if User(ctx, caller.Core) == user {
		// The caller is that account, and would need a permission even to impersonate itself.
		return caller, nil
	}

	impersonating := *c.Options
	impersonating.Connection.As = user
	impersonating.AsGroups = nil // The caller's groups would add their permissions.
	// A UID belongs to the user whom the caller has named.
	impersonating.Overrides.AuthInfo.ImpersonateUID = ""
	return query.ReadOnlyClients(ctx, &impersonating)
}

// checkCluster reads the facts and adds their checks to the answer. The clients caller have the
// user's permissions, and the clients account have the sidecar's.
func (c *command) checkCluster(
	ctx context.Context, answer *checkAnswer, caller, account *cluster.Clients, settings Settings,
) {
	answer.Driver = settings.Driver

	facts, err := read(ctx, caller, account.Core, settings)
	if err != nil {
		answer.AddObstacle(Failed, "APIServer", "%v", err)
		return
	}
	classes := classesOf(settings.Driver, facts.Classes)
	facts.secretProblems = readSecretProblems(ctx, account.Metadata, classes, facts.impersonationDenied)
	survey := locate.Survey{Client: caller.Caches, Clock: caller.Clock, Caller: c.Options, SkipRights: true}
	facts.clusterLeaders = readClusterLeaders(ctx, survey, settings)
	if settings.deployed != nil {
		facts.logErr = settings.deployed.ReadLog(ctx, caller.Core)
	}

	answer.Evaluate(settings, facts)
	answer.printRightsCommand = c.printRightsCommand(settings, facts)
	if settings.Sidecar != nil && facts.lacksDriverRole() {
		answer.Add(Warning, "Rights", "%s", describeMissingDriverRole(settings.Sidecar.User()))
	}
	if c.serving {
		answer.Serving = new(servingAnswer(settings, facts, answer.Works))
	}

	// The PVCs are listed last, so that a list which takes longer than --wait changes no verdict.
	facts.claimMistakes = readClaimMistakes(ctx, caller.Caches, classes, settings.inSidecarContainer)
	answer.deletionRows = answer.checkRetention(settings, facts)
}
