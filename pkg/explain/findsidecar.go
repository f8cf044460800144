package explain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
)

// driverOfObject returns the driver of the claim or PersistentVolume to explain.
func (q *inquiry) driverOfObject(ctx context.Context) (string, error) {
	if q.Driver != "" {
		return q.Driver, nil
	}
	if q.pv != "" {
		pv, err := q.api.Core.CoreV1().PersistentVolumes().Get(ctx, q.pv, metav1.GetOptions{})
		if err != nil {
			return "", fmt.Errorf("read PersistentVolume %s: %w", q.pv, err)
		}
		return locate.VolumeDriver(pv), nil
	}
	claim, err := q.reading().readClaim(ctx, q.namespace, q.claim)
	if err != nil {
		return "", err
	}
	classes, err := locate.ReadClasses(ctx, q.api.Core)
	return classes.DriverOf(claim), err
}

// reading returns an Explainer that can only read from the API server.
func (q *inquiry) reading() *Explainer {
	return &Explainer{Reader: &lookup.Reader{Client: q.api.Core}, clock: q.clock, followed: q.followed}
}

type foundSidecar struct {
	surroundings *Surroundings
	options      *options.Options
}

// applyDelay replaces --delete-delay with the value in force, so that no deadline comes from a pod template or a standby.
func (f *foundSidecar) applyDelay() {
	s, opts := f.surroundings, *f.options
	// If the arguments could not be read, that is already listed as an assumption.
	hasReadArguments := len(s.Assumed) == 0 && (s.health != nil || opts.Adopted)
	mayMislead := hasReadArguments || opts.Provisioning.DeleteDelay > 0
	if s.delayFlag == nil && !s.original && mayMislead {
		s.Assumed = append(s.Assumed, "no --delete-delay, because the value in force is unknown")
	}
	opts.Provisioning.DeleteDelay = ptr.Deref(s.delayFlag, 0)
	f.options = &opts
}

// sidecarOf is findSidecar, once for each driver.
func (q *inquiry) sidecarOf(ctx context.Context, name string) (*Surroundings, *options.Options) {
	if q.Driver != "" && q.Driver != name { // The socket and the arguments tell nothing about another driver.
		return &Surroundings{}, q.Options
	}
	found, known := q.sidecars[name]
	if !known {
		found.surroundings, found.options = q.findSidecar(ctx, name)
		found.applyDelay()
		q.sidecars[name] = found
	}
	return found.surroundings, found.options
}

// findSidecar returns what can be seen of the driver's sidecar, and the options with which to explain its work.
func (q *inquiry) findSidecar(ctx context.Context, name string) (*Surroundings, *options.Options) {
	search := locate.Search{Client: q.api.Lease, Driver: name, Namespace: q.LeaseNamespace(), Node: q.NodeName()}
	records, unseen, err := search.Operations(ctx)
	s := &Surroundings{Records: records, RecordsErr: err, DriverErr: q.driverErr}
	if q.BesideSidecar || q.Election.Namespace != "" {
		s.LeaseNamespace, s.OthersErr = search.Namespace, unseen
	} else if err == nil {
		s.RecordsErr = unseen
	}
	if q.BesideSidecar && !q.Election.Enabled {
		s.Running, s.ours = CheckPassed, q.driverErr == nil
		s.delayFlag = locate.Leadership{}.DeleteDelay(q.Options)
		return s, q.Options
	}
	l := search.Leadership(ctx, records, q.clock.Now())
	h := l.Health()
	s.Running, s.Cause, s.Pod, s.LeaseNamespace = results[h.State], h.Cause, l.Pod(), cmp.Or(l.Namespace, s.LeaseNamespace)
	s.original = l.RunsOriginal()
	s.ours, s.delayFlag = l.RunsOurs(), l.DeleteDelay(q.Options)
	switch {
	case !q.BesideSidecar:
	case h.State == locate.Unknown:
		s.Cause = "the sidecar in this container is running, but no leader was found: check its log"
	case h.State == locate.Active && !q.IsOwnPod(l.Pod()):
		s.DriverErr = nil // the leader has its own driver
	}
	if q.BesideSidecar || q.identity != nil { // with a socket or --capabilities the caller gives the arguments
		return s, q.Options
	}
	deployed, err := q.observePods(ctx, s, search, l)
	return s, q.optionsOf(deployed, err, s)
}

// observePods adds what the pods tell about the driver's sidecar, and returns that sidecar.
func (q *inquiry) observePods(ctx context.Context, s *Surroundings, search locate.Search, l locate.Leadership) (*locate.Deployed, error) {
	survey, name := locate.Survey{Client: q.api.Caches, Caller: q.Options, Fallback: l.Namespace}, search.Driver
	if name == locate.NoDriver {
		return nil, errors.New("the object has no CSI driver")
	}
	if l.Elected() && l.Pod() != "" { // The leader's pod is enough, and much less to read than all pods of the cluster.
		if pod, err := search.Pod(ctx, l); err == nil {
			deployed, err := survey.Inspect(ctx, pod)
			if err == nil {
				s.health = func(node string) locate.Health { return deployed.Health(l, node, q.clock.Now()) }
				s.delayFlag = l.DeleteDelay(q.Options, deployed)
			}
			return deployed, err
		}
	}
	if q.inventory == nil {
		q.inventory = survey.Read(ctx)
	}
	inventory := q.inventory
	inventory.Assign(name)
	sidecars := inventory.SidecarsOf(name)
	if len(sidecars) == 0 && l.Err != nil && !inventory.Registered.Has(name) {
		// Only its volumes tell a provisioner that is not CSI from a misspelt driver. If they cannot be read, the caches say so.
		_ = locate.Each(ctx, locate.Query{Resource: "persistentvolumes"}, q.api.Caches.CoreV1().PersistentVolumes().List, inventory.NoteVolume)
	}
	s.health = func(node string) locate.Health { return inventory.Health(name, l, node, q.clock.Now()) }
	s.workloads = sidecars
	s.original, s.Pod = l.RunsOriginal(sidecars...), l.PodAmong(sidecars...)
	s.ours, s.delayFlag = l.RunsOurs(sidecars...), l.DeleteDelay(q.Options, sidecars...)
	if len(sidecars) != 1 {
		return nil, errors.New("no single workload is known to serve the driver")
	}
	return sidecars[0], nil
}

// optionsOf returns the options of a sidecar, which is nil because of err, and adds what is assumed for them.
func (q *inquiry) optionsOf(deployed *locate.Deployed, err error, s *Surroundings) *options.Options {
	opts := q.Options
	if deployed != nil {
		err = deployed.OptionsErr
	}
	if deployed != nil && deployed.Options != nil {
		// The caller selects the node of the checks. The workload's own options still decide which pod is judged.
		opts = new(*deployed.Options.Options)
		opts.Node.Enabled = q.Node.Enabled
		opts.Environment.NodeName = q.Environment.NodeName
	}
	if err != nil {
		s.Assumed = append(s.Assumed, fmt.Sprintf("defaults for the sidecar's arguments that cannot be read (%v)", err))
	}
	return opts
}

// assumeIdentity returns the identity of a driver that cannot be asked. It can do what an object may need, and has
// topology if its nodes have.
func (q *inquiry) assumeIdentity(ctx context.Context, name string) (driver.Identity, error) {
	capabilities := []string{"CREATE_DELETE_VOLUME", "CREATE_DELETE_SNAPSHOT", "CLONE_VOLUME", "MODIFY_VOLUME"}
	hasTopology := func(d storagev1.CSINodeDriver) bool { return d.Name == name && len(d.TopologyKeys) > 0 }
	if q.BesideSidecar { // its role may lack the rights for more
		return query.IdentityOf(name, capabilities)
	}
	if q.pv != "" {
		return query.IdentityOf(name, append(capabilities, "PUBLISH_UNPUBLISH_VOLUME"))
	}
	err := locate.Each(ctx, locate.Query{Resource: "csinodes"}, q.api.Core.StorageV1().CSINodes().List, func(node *storagev1.CSINode) {
		if slices.ContainsFunc(node.Spec.Drivers, hasTopology) {
			capabilities = append(capabilities, "VOLUME_ACCESSIBILITY_CONSTRAINTS") // A repeated one does no harm.
		}
	})
	if err != nil && !apierrors.IsForbidden(err) { // The role needs that rule only for drivers with topology.
		return driver.Identity{}, err
	}
	return query.IdentityOf(name, capabilities)
}
