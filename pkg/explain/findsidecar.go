package explain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
)

// This file finds the sidecar of a driver through its Leases and pods, so that the checks can run
// with the arguments of the real sidecar.

// foundSidecar is the result of the search for one driver's sidecar.
type foundSidecar struct {
	// surroundings is what could be seen of the sidecar.
	surroundings *Surroundings
	// options are the options with which to run the sidecar's checks.
	options *options.Options
}

// sidecarOf returns the sidecar of a driver. It searches only once for each driver.
func (inv *invocation) sidecarOf(ctx context.Context, driverName string) foundSidecar {
	if inv.Driver != "" && inv.Driver != driverName {
		// The socket and the arguments tell nothing about another driver.
		return foundSidecar{surroundings: &Surroundings{}, options: inv.Options}
	}

	sidecar, isCached := inv.sidecars[driverName]
	if !isCached {
		sidecar = inv.findSidecar(ctx, driverName)
		sidecar.useEffectiveDeleteDelay()
		inv.sidecars[driverName] = sidecar
	}
	return sidecar
}

// findSidecar reads the Leases of the driver's sidecar and, unless the caller supplies the
// sidecar's arguments, its pods.
func (inv *invocation) findSidecar(ctx context.Context, driverName string) foundSidecar {
	search := locate.Search{
		Client:    inv.api.Lease,
		Driver:    driverName,
		Namespace: inv.LeaseNamespace(),
		Node:      inv.NodeName(),
	}
	seen := inv.readOperations(ctx, search)

	if inv.BesideSidecar && !inv.Election.Enabled {
		// Without leader election, the sidecar in this container is the active one.
		seen.Running = CheckPassed
		seen.runsThisProgram = inv.driverErr == nil
		seen.deleteDelayFlag = locate.Leadership{}.DeleteDelay(inv.Options)
		return foundSidecar{surroundings: seen, options: inv.Options}
	}

	leadership := search.Leadership(search.LeaderLeases(ctx), seen.Records)

	// The options may already be those of the sidecar in this container or, with a socket or
	// --capabilities, those that the caller gives.
	if inv.BesideSidecar || inv.identity != nil {
		if !inv.BesideSidecar && leadership.Holder != "" {
			_, leadership, _ = inv.findLeader(ctx, seen, search, leadership) // Its workload isn't needed.
		}
		inv.observeLeader(seen, leadership)
		return foundSidecar{surroundings: seen, options: inv.Options}
	}

	deployed, err := inv.observePods(ctx, seen, search, leadership)
	if deployed != nil {
		err = deployed.OptionsErr
	}
	if err != nil {
		assumption := fmt.Sprintf("defaults for the sidecar's arguments that cannot be read (%v)", err)
		seen.Assumed = append(seen.Assumed, assumption)
	}
	return foundSidecar{surroundings: seen, options: inv.optionsOf(deployed)}
}

// readOperations returns new Surroundings that have the recorded operations of the driver.
func (inv *invocation) readOperations(ctx context.Context, search locate.Search) *Surroundings {
	records, partialListErr, err := search.Operations(ctx)
	seen := &Surroundings{
		Records:    records,
		RecordsErr: err,
		DriverErr:  inv.driverErr,
	}

	knowsLeaseNamespace := inv.BesideSidecar || inv.Election.Namespace != ""
	if knowsLeaseNamespace {
		// Even a partial list covers this sidecar, so only the records of others can be missing.
		seen.LeaseNamespace = search.Namespace
		seen.OthersErr = partialListErr
	} else if err == nil {
		seen.RecordsErr = partialListErr
	}
	return seen
}

// observeLeader adds what the Leases alone tell about the active sidecar.
func (inv *invocation) observeLeader(seen *Surroundings, leadership locate.Leadership) {
	health := leadership.Health()
	seen.Running = resultOfState[health.State]
	seen.Cause = health.Cause
	seen.Pod = leadership.Pod()
	seen.LeaseNamespace = cmp.Or(leadership.Namespace, seen.LeaseNamespace)
	seen.runsExternalProvisioner = leadership.RunsOriginal()
	seen.runsThisProgram = leadership.RunsOurs()
	seen.deleteDelayFlag = leadership.DeleteDelay(inv.Options)
	if !inv.BesideSidecar {
		return
	}

	switch {
	case health.State == locate.Unknown:
		seen.Cause = "the sidecar in this container is running, but no leader was found: check its log"
	case health.State == locate.Active && !inv.IsOwnPod(leadership.Pod()):
		// This pod is a standby, and the leader has its own instance of the driver.
		seen.DriverErr = nil
	}
}

// observePods adds what the Leases and the pods tell about the driver's sidecar, and returns its
// workload. If no single workload is found, the error says why.
func (inv *invocation) observePods(
	ctx context.Context, seen *Surroundings, search locate.Search, leadership locate.Leadership,
) (*locate.Deployed, error) {
	if search.Driver == locate.NoDriver {
		inv.observeLeader(seen, leadership)
		return nil, errors.New("the object has no CSI driver")
	}

	leader, leadership, err := inv.findLeader(ctx, seen, search, leadership)
	inv.observeLeader(seen, leadership)
	switch {
	case err != nil:
		return nil, err
	case leader == nil:
		return inv.observeInventory(ctx, seen, search.Driver, leadership)
	}
	inv.observeLeaderWorkload(seen, leader, leadership)
	return leader, nil
}

// findLeader returns the sidecar that leads according to the Leases, or an error if its pod has none.
//
// If that pod can't be found or believed, findLeader returns neither, and reads the inventory. It
// then corrects the leadership and the records in seen, which may have come from impostors.
func (inv *invocation) findLeader(
	ctx context.Context, seen *Surroundings, search locate.Search, leadership locate.Leadership,
) (*locate.Deployed, locate.Leadership, error) {
	survey := locate.Survey{
		Client:   inv.api.Caches,
		Caller:   inv.Options,
		Fallback: leadership.Namespace,
	}

	// The leader's pod is enough, and much less to read than all pods of the cluster.
	if leadership.Elected() && leadership.Pod() != "" {
		if pod, err := search.Pod(ctx, leadership); err == nil {
			leader, err := survey.InspectLeader(ctx, pod, leadership)
			if !errors.Is(err, locate.ErrDoubtfulLeader) {
				return leader, leadership, err
			}
		}
	}

	if inv.inventory == nil {
		inv.inventory = survey.Read(ctx)
	}
	inv.inventory.Assign(search.Driver)
	search.Inventory = inv.inventory
	seen.Records = slices.DeleteFunc(seen.Records, func(record operations.Record) bool {
		return inv.inventory.Ignores(record.Lease)
	})
	return nil, search.Leadership(search.LeaderLeases(ctx), seen.Records), nil
}

// observeLeaderWorkload adds what the workload of the leader's pod tells about the sidecar.
func (inv *invocation) observeLeaderWorkload(
	seen *Surroundings, deployed *locate.Deployed, leadership locate.Leadership,
) {
	seen.podHealth = func(node string) locate.Health {
		return deployed.Health(leadership, node, inv.clock.Now())
	}
	seen.deleteDelayFlag = leadership.DeleteDelay(inv.Options, deployed)
}

// observeInventory looks for the driver's sidecar among all sidecars of the cluster. It returns an
// error unless exactly one workload serves the driver.
func (inv *invocation) observeInventory(
	ctx context.Context, seen *Surroundings, driverName string, leadership locate.Leadership,
) (*locate.Deployed, error) {
	inventory := inv.inventory
	workloads := inventory.SidecarsOf(driverName)

	isUnknownDriver := len(workloads) == 0 && leadership.Err != nil && !inventory.Registered.Has(driverName)
	if isUnknownDriver {
		// Only its volumes distinguish a provisioner that is not CSI from a misspelled driver. An
		// error can be ignored here, because filling the caches reports it later.
		list := inv.api.Caches.CoreV1().PersistentVolumes().List
		_ = locate.Each(ctx, locate.Query{Resource: "persistentvolumes"}, list, inventory.NoteVolume)
	}

	seen.podHealth = func(node string) locate.Health {
		return inventory.Health(driverName, leadership, node, inv.clock.Now())
	}
	seen.workloads = workloads
	seen.runsExternalProvisioner = leadership.RunsOriginal(workloads...)
	seen.Pod = leadership.PodAmong(workloads...)
	seen.runsThisProgram = leadership.RunsOurs(workloads...)
	seen.deleteDelayFlag = leadership.DeleteDelay(inv.Options, workloads...)

	if len(workloads) != 1 {
		return nil, errors.New("no single workload is known to serve the driver")
	}
	return workloads[0], nil
}

// optionsOf returns the options of a sidecar's workload. It returns the caller's options if
// deployed is nil or its arguments could not be read.
func (inv *invocation) optionsOf(deployed *locate.Deployed) *options.Options {
	if deployed == nil || deployed.Options == nil {
		return inv.Options
	}

	// The caller selects the node for which the checks run. This changes a copy, because the
	// workload's own options still decide which pod's health counts.
	opts := *deployed.Options.Options
	opts.Node.Enabled = inv.Node.Enabled
	opts.Environment.NodeName = inv.Environment.NodeName
	return &opts
}

// useEffectiveDeleteDelay replaces --delete-delay in the options with the value that is in force,
// so that no deadline comes from a pod template or a standby. An unknown value counts as no delay.
func (f *foundSidecar) useEffectiveDeleteDelay() {
	seen := f.surroundings
	opts := *f.options

	// If the arguments could not be read, that is already listed as an assumption.
	hasArgumentSource := seen.podHealth != nil || opts.Adopted
	hasReadArguments := hasArgumentSource && len(seen.Assumed) == 0
	mayMislead := hasReadArguments || opts.Provisioning.DeleteDelay > 0
	isDelayUnknown := seen.deleteDelayFlag == nil && !seen.runsExternalProvisioner
	if isDelayUnknown && mayMislead {
		seen.Assumed = append(seen.Assumed, "no --delete-delay, because the value in force is unknown")
	}

	opts.Provisioning.DeleteDelay = ptr.Deref(seen.deleteDelayFlag, 0)
	f.options = &opts
}
