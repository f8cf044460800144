package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/election"
	"github.com/csi-sidecars/external-provisioner/pkg/explain"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// driverOfObject returns the driver of the claim or PersistentVolume to explain.
func (q *inquiry) driverOfObject(ctx context.Context) (string, error) {
	switch {
	case q.driver != "":
		return q.driver, nil
	case q.pv != "":
		return locate.DriverOfVolume(ctx, q.api.Core, q.pv)
	}
	return locate.DriverOfClaim(ctx, q.api.Core, q.namespace, q.claim)
}

// findSidecar returns what can be seen of the driver's sidecar, and the options with which to explain its work.
func (q *inquiry) findSidecar(ctx context.Context, name string) (*explain.Surroundings, *Options) {
	search := locate.Search{Client: q.api.Lease, Driver: name, Namespace: q.leaseNamespace(), Node: q.nodeName()}
	found, err := search.Operations(ctx)
	s := &explain.Surroundings{Records: found.Records, RecordsErr: err, DriverErr: q.driverErr}
	if q.besideSidecar || q.Election.Namespace != "" {
		s.LeaseNamespace, s.OthersErr = search.Namespace, found.Scope.Unseen()
	} else if err == nil {
		s.RecordsErr = found.Scope.Unseen()
	}
	if q.besideSidecar && !q.Election.Enabled {
		s.Running = explain.CheckPassed
		return s, q.Options
	}
	sidecar, err := search.Sidecar(ctx, found.Records, time.Now())
	switch {
	case err == nil:
		s.Running, s.Pod, s.LeaseNamespace = explain.CheckPassed, sidecar.PodName, sidecar.LeaseNamespace
		if q.besideSidecar && !q.isOwnPod(sidecar.PodName) {
			s.DriverErr = nil // the leader has its own driver
		}
	case errors.Is(err, locate.ErrInactive):
		s.Running, s.Cause = explain.CheckFailed, err.Error()
	case q.besideSidecar:
		s.Running, s.Cause = explain.CheckUnknown, "the sidecar in this container runs, but no leader can be seen: read its log"
	default:
		s.Running, s.Cause = explain.CheckUnknown, err.Error()
	}
	if q.besideSidecar || q.identity != nil { // with a socket or --capabilities the caller gives the arguments
		return s, q.Options
	}
	if err != nil {
		s.Assumed = append(s.Assumed, "defaults for the sidecar's arguments")
		return s, q.Options
	}
	options, err := q.optionsOfPod(ctx, search, sidecar)
	if err != nil {
		s.Assumed = append(s.Assumed, fmt.Sprintf("defaults for the sidecar's arguments that cannot be read (%v)", err))
	}
	return s, cmp.Or(options, q.Options)
}

// isOwnPod reports whether this pod has that name in Leases.
func (o *Options) isOwnPod(name string) bool {
	env := &o.Environment
	return name == election.PodName(env.podName, env.accountPod.Name, env.hostname)
}

// optionsOfPod returns the options of the sidecar as far as its pod tells them, nil if not at all.
func (q *inquiry) optionsOfPod(ctx context.Context, search locate.Search, holder locate.Sidecar) (*Options, error) {
	pod, err := search.Pod(ctx, holder)
	if err != nil {
		return nil, err
	}
	sidecar, err := workload.Find(ctx, q.api.Core, pod, "")
	if err != nil {
		return nil, err
	}
	options, err := q.ofSidecar(sidecar)
	if err != nil {
		return nil, err
	}
	return options.Options, errors.Join(options.unresolved...)
}

// assumeIdentity returns the identity of a driver that cannot be asked. It can do what an object may need, and has
// topology if its nodes have.
func (q *inquiry) assumeIdentity(ctx context.Context, name string) (driver.Identity, error) {
	capabilities := []string{"CREATE_DELETE_VOLUME", "CREATE_DELETE_SNAPSHOT", "CLONE_VOLUME", "MODIFY_VOLUME"}
	hasTopology := func(d storagev1.CSINodeDriver) bool { return d.Name == name && len(d.TopologyKeys) > 0 }
	if q.besideSidecar { // its role may lack the rights for more
		return identityOf(name, capabilities)
	}
	if q.pv != "" {
		return identityOf(name, append(capabilities, "PUBLISH_UNPUBLISH_VOLUME"))
	}
	for node, err := range cluster.Items[storagev1.CSINode](ctx, q.api.Core.StorageV1().CSINodes().List) {
		switch {
		case apierrors.IsForbidden(err): // the rule is only for drivers with topology
		case err != nil:
			return driver.Identity{}, fmt.Errorf("list CSINodes: %w", err)
		case slices.ContainsFunc(node.Spec.Drivers, hasTopology):
			return identityOf(name, append(capabilities, "VOLUME_ACCESSIBILITY_CONSTRAINTS"))
		}
	}
	return identityOf(name, capabilities)
}
