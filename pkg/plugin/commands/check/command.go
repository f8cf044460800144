package check

import (
	"context"
	"errors"
	"os"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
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

// command is the command check with its parsed command line. It also accepts all flags of the
// sidecar, which are in the embedded Base.
type command struct {
	query.Base

	// workload is the workload to check. It is zero if the user has named none, in which case the
	// sidecar's arguments come from the command line or from the process in this container.
	workload workload.Ref

	// These fields hold the flags of the same names, which NewCommand describes.
	namespace   string
	container   string
	serving     bool
	untilYes    bool
	printRole   bool
	printRights bool
}

// NewCommand returns the command check of csi-provisioner. Only package app can use it.
func NewCommand(o *options.Options) query.Command {
	const short = "Check a sidecar's arguments, driver and RBAC permissions"
	c := &command{Base: query.NewBase(o, query.DefaultWait, "check", short, checkHelp)}

	c.Own.StringVarP(&c.namespace, "namespace", "n", "",
		"The sidecar's `namespace`. For a workload, the default is the namespace of the current context.")
	c.Own.StringVarP(&c.container, "container", "c", "",
		"`Name` of the sidecar's container in the workload, if it is not recognized.")
	c.Own.BoolVar(&c.serving, "serving", false,
		"Confirm a migration: fail unless the rollout is complete "+
			"and csi-provisioner is serving the driver from this workload.")
	c.Own.BoolVar(&c.untilYes, "until-yes", false,
		"With --serving, repeat the checks until csi-provisioner serves the driver, for at most --wait.")
	c.Own.BoolVar(&c.printRights, "print-rights", false,
		"Instead of checking, print manifests with the roles and bindings needed for Leases, "+
			"and for delete delays and rebinding in the driver's StorageClasses.")
	c.Own.BoolVar(&c.printRole, "print-role", false,
		"Instead of checking, print manifests with the Role for Leases "+
			"and its binding to the workload's service account.")

	c.AddDriver()
	c.AddCapabilities()
	c.AddShared()
	return c
}

// ValidateArgs validates the command's own flags, and parses the name of the workload. It leaves
// out the sidecar's flags, because errors in those are reported as failed checks.
func (c *command) ValidateArgs(findings *options.Findings) {
	findings.Namespace("namespace", c.namespace)

	switch {
	case len(c.Args) > 1:
		findings.Errorf("check one workload at a time, not %q", c.Args)
	case len(c.Args) == 1:
		var err error
		c.workload, err = workload.ParseRef(c.Args[0])
		if err != nil {
			findings.Errs = append(findings.Errs, err)
		}
	case c.container != "":
		findings.Errorf("--container needs a workload, such as deploy/NAME")
	case c.serving || c.printsManifests():
		findings.Errorf("--serving, --print-rights and --print-role need a workload, such as deploy/NAME")
	}

	hasBothPrintFlags := c.printRole && c.printRights
	hasServingAndPrintFlag := c.serving && c.printsManifests()
	if hasBothPrintFlags || hasServingAndPrintFlag {
		findings.Errorf("specify only one of --serving, --print-rights and --print-role")
	}
	if c.untilYes && !c.serving {
		findings.Errorf("--until-yes needs --serving")
	}
}

// printsManifests reports whether the command prints RBAC manifests instead of running the checks.
func (c *command) printsManifests() bool {
	return c.printRole || c.printRights
}

// Answer implements query.Command. If a check has failed, it returns both the answer, which is
// printed, and an error, which sets the exit code. With --serving, it does so only if serving isn't
// confirmed.
func (c *command) Answer(ctx context.Context) (query.Answer, error) {
	if c.printsManifests() {
		return c.roleManifests(ctx)
	}

	var answer *checkAnswer
	var err error
	if c.untilYes {
		answer, err = awaitServing(ctx, c.runChecks, os.Stderr)
	} else {
		answer, err = c.runChecks(ctx)
	}

	switch {
	case answer == nil:
		return nil, err
	case c.serving && answer.Serving.Verdict != Yes:
		return answer, errors.Join(errors.New("could not confirm that csi-provisioner serves the driver"), err)
	case c.serving:
		// The migration has succeeded even if a check has failed. A fault that leaves the sidecar
		// serving, such as an invalid StorageClass, existed before the migration.
		return answer, nil
	case answer.Works.Verdict == No:
		return answer, errors.New("the sidecar would not work: see the failed checks")
	case !answer.Ready:
		return answer, errors.New("see the failed checks")
	}
	return answer, nil
}
