package explain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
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

// leaderSearch is what a driver's Leases and the pod of its leader show. Unlike the inventory, it
// takes only small requests, and no other driver shares it.
type leaderSearch struct {
	search     locate.Search
	seen       *Surroundings
	leadership locate.Leadership
	// leader is the sidecar in the leader's pod. If it is nil, leaderErr says why that pod has none.
	// Both are nil if the pod wasn't looked for, or can't be found or believed.
	leader    *locate.Deployed
	leaderErr error
}

// searchLeaders adds the drivers that inv.leaders lacks, all at the same time.
func (inv *invocation) searchLeaders(ctx context.Context, driverNames ...string) {
	var searches []func()
	for _, driverName := range driverNames {
		if inv.leaders[driverName] == nil {
			found := &leaderSearch{}
			inv.leaders[driverName] = found
			searches = append(searches, func() { *found = inv.searchLeader(ctx, driverName) })
		}
	}
	locate.Together(searches...)
}

// searchLeader reads the Leases of the driver's sidecar and, outside the sidecar's container, the pod
// of their holder. It doesn't change inv.
func (inv *invocation) searchLeader(ctx context.Context, driverName string) leaderSearch {
	search := locate.Search{
		Client:    inv.api.Lease,
		Clock:     inv.api.Clock,
		Driver:    driverName,
		Namespace: inv.LeaseNamespace(),
		Node:      inv.NodeName(),
	}
	found := leaderSearch{search: search}
	readOperations := func() { found.seen = inv.readOperations(ctx, search) }
	if inv.isBesideOnlySidecar() {
		readOperations()
		return found
	}

	var leases locate.LeaderLeases
	locate.Together(readOperations, func() { leases = search.LeaderLeases(ctx) })
	found.leadership = search.Leadership(leases, found.seen.Records)

	// The leader's pod is enough, and much less to read than all pods of the cluster.
	namesPod := found.leadership.Elected() && found.leadership.Pod() != ""
	if !namesPod || inv.BesideSidecar || driverName == locate.NoDriver {
		return found
	}
	if pod, err := search.Pod(ctx, found.leadership); err == nil {
		leader, err := inv.survey(found.leadership).InspectLeader(ctx, pod, found.leadership)
		if !errors.Is(err, locate.ErrDoubtfulLeader) {
			found.leader, found.leaderErr = leader, err
		}
	}
	return found
}

// isBesideOnlySidecar reports whether the sidecar in this container works without leader election.
func (inv *invocation) isBesideOnlySidecar() bool {
	return inv.BesideSidecar && !inv.Election.Enabled
}

func (inv *invocation) survey(leadership locate.Leadership) locate.Survey {
	return locate.Survey{Client: inv.api.Caches, Clock: inv.api.Clock, Caller: inv.Options, Fallback: leadership.Namespace}
}

// findSidecar finds the driver's sidecar from its Leases and, unless the caller supplies the
// sidecar's arguments, its pods.
func (inv *invocation) findSidecar(ctx context.Context, driverName string) foundSidecar {
	inv.searchLeaders(ctx, driverName)
	found := inv.leaders[driverName]
	seen := found.seen

	if inv.isBesideOnlySidecar() {
		seen.Running = CheckPassed
		seen.serving = inv.servingBesideOnlySidecar(seen.serving)
		return foundSidecar{surroundings: seen, options: inv.Options}
	}

	// The options may already be those of the sidecar in this container or, with a socket or
	// --capabilities, those that the caller gives.
	if inv.BesideSidecar || inv.identity != nil {
		if !inv.BesideSidecar && found.leadership.Holder != "" {
			inv.screenLeases(ctx, found)
		}
		inv.observeLeader(seen, found.leadership)
		return foundSidecar{surroundings: seen, options: inv.Options}
	}

	deployed, err := inv.observePods(ctx, found)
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

// servingBesideOnlySidecar corrects what the Leases have shown. The sidecar in this container is
// csi-provisioner, which serves the driver if that can be reached.
func (inv *invocation) servingBesideOnlySidecar(serving retention.Serving) retention.Serving {
	serving.DelayFlag = locate.Leadership{}.DeleteDelay(inv.Options)
	if inv.driverErr == nil {
		return serving.OursUnlessOriginal()
	}
	if serving.IsOurs() {
		serving.Program = retention.UnknownProgram
	}
	return serving
}

// observeLeader adds what the Leases alone tell about the active sidecar.
func (inv *invocation) observeLeader(seen *Surroundings, leadership locate.Leadership) {
	health := leadership.Health()
	seen.Running = resultOfState[health.State]
	seen.Cause = health.Cause
	seen.Pod = leadership.Pod()
	seen.LeaseNamespace = cmp.Or(leadership.Namespace, seen.LeaseNamespace)
	seen.serving = leadership.Serving(inv.Options)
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
func (inv *invocation) observePods(ctx context.Context, found *leaderSearch) (*locate.Deployed, error) {
	if found.search.Driver == locate.NoDriver {
		inv.observeLeader(found.seen, found.leadership)
		return nil, errors.New("the object has no CSI driver")
	}

	inv.screenLeases(ctx, found)
	inv.observeLeader(found.seen, found.leadership)
	switch {
	case found.leaderErr != nil:
		return nil, found.leaderErr
	case found.leader == nil:
		return inv.observeInventory(ctx, found.seen, found.search.Driver, found.leadership)
	}
	inv.observeLeaderWorkload(found.seen, found.leader, found.leadership)
	return found.leader, nil
}

// screenLeases reads the inventory if the leader's pod can't be found or believed. It then corrects
// the leadership and the records, which may have come from impostors.
func (inv *invocation) screenLeases(ctx context.Context, found *leaderSearch) {
	if found.leader != nil || found.leaderErr != nil {
		return
	}
	if inv.inventory == nil {
		inv.inventory = inv.survey(found.leadership).Read(ctx)
	}

	search, seen := found.search, found.seen
	inv.inventory.Assign(search.Driver)
	search.Inventory = inv.inventory
	seen.Records = slices.DeleteFunc(seen.Records, func(record operations.Record) bool {
		return inv.inventory.Ignores(record.Lease)
	})
	found.leadership = search.Leadership(search.LeaderLeases(ctx), seen.Records)
}

// observeLeaderWorkload adds what the workload of the leader's pod tells about the sidecar.
func (inv *invocation) observeLeaderWorkload(
	seen *Surroundings, deployed *locate.Deployed, leadership locate.Leadership,
) {
	seen.podHealth = func(node string) locate.Health {
		return deployed.Health(leadership, node, inv.clock.Now())
	}
	seen.serving.DelayFlag = leadership.DeleteDelay(inv.Options, deployed)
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
		_ = inv.listStorage(ctx)
		for _, pv := range inv.storage.pvs {
			inventory.NoteVolume(pv)
		}
	}

	seen.podHealth = func(node string) locate.Health {
		return inventory.Health(driverName, leadership, node, inv.clock.Now())
	}
	seen.workloads = workloads
	seen.Pod = leadership.PodAmong(workloads...)
	seen.serving = leadership.Serving(inv.Options, workloads...)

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
	isDelayUnknown := seen.serving.DelayFlag == nil && !seen.serving.IsOriginal()
	if isDelayUnknown && mayMislead {
		seen.Assumed = append(seen.Assumed, "no --delete-delay, because the value in force is unknown")
	}

	opts.Provisioning.DeleteDelay = ptr.Deref(seen.serving.DelayFlag, 0)
	f.options = &opts
}
