package deleted

import (
	"context"
	"fmt"
	"slices"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// A pod can stop at any moment, and reading the whole cluster can take a minute over a slow link.
// This file sets Retain before that, on the volumes of the requested claims that are deleted but
// still exist. It ignores errors, because protect.go tries again and reports them.

// claimSelection names the claims that the command is about.
type claimSelection struct {
	namespaces []string
	includes   func(types.NamespacedName) bool
}

// selectClaims returns the claims of --all, or else the named ones.
func selectClaims(flags request, named []types.NamespacedName) claimSelection {
	if flags.all {
		isInNamespace := func(key types.NamespacedName) bool { return key.Namespace == flags.Namespace }
		return claimSelection{namespaces: []string{flags.Namespace}, includes: isInNamespace}
	}

	namespaces := sets.New[string]()
	for _, key := range named {
		namespaces.Insert(key.Namespace)
	}
	return claimSelection{namespaces: sets.List(namespaces), includes: sets.New(named...).Has}
}

// retainEarly sets Retain on the volumes of the selected claims, and adds them to u.retained. It
// needs no cluster state.
func (u *undeleter) retainEarly(ctx context.Context, selected claimSelection) {
	// A conflict need not mean that the volume was released. A label may have changed, for example.
	const maxAttempts = 3
	for range maxAttempts {
		byNamespace := make([][]*volume, len(selected.namespaces))
		u.client.inParallel(ctx, len(byNamespace), func(i int) {
			byNamespace[i] = readVolumesOfDeletedClaims(ctx, u.client, selected.namespaces[i], selected)
		})
		errs := u.retainAll(ctx, needEarlyRetain(slices.Concat(byNamespace...)))
		if !slices.ContainsFunc(errs, apierrors.IsConflict) {
			return
		}
	}
}

// readVolumesOfDeletedClaims returns the volumes of the namespace's selected claims that are deleted.
// They lack what only a complete cluster state shows, such as their driver and attachments.
func readVolumesOfDeletedClaims(ctx context.Context, c *connection, namespace string, selected claimSelection) []*volume {
	s := &clusterState{namespace: namespace, inventory: &locate.Inventory{}, namespaces: map[string]namespaceFacts{}}
	locate.Together(
		func() { s.getNamespaces(ctx, c, []string{namespace}) },
		func() { _ = s.readClaims(ctx, c) },
	)

	pvNames := sets.New[string]()
	for key, claim := range s.claims {
		if selected.includes(key) && s.isDeleted(claim) && claim.Spec.VolumeName != "" {
			pvNames.Insert(claim.Spec.VolumeName)
		}
	}
	pvs, _ := readPVs(ctx, c, sets.List(pvNames))

	// A tenant can write any name into volumeName, so only the claimRef says whose volume it is.
	var volumes []*volume
	for _, pv := range pvs {
		if pv != nil && s.covers(pv) && selected.includes(deleteguard.ClaimOf(pv)) {
			volumes = append(volumes, s.newVolume(pv, s.claims[deleteguard.ClaimOf(pv)], &driver{}))
		}
	}
	return volumes
}

// needEarlyRetain returns those of the volumes that should get Retain before the cluster is read.
func needEarlyRetain(volumes []*volume) []*volume {
	// A Terminating PV can disappear at any moment. It has to be recreated as soon as possible, and
	// that takes the complete cluster state.
	if slices.ContainsFunc(volumes, func(v *volume) bool { return v.pv.DeletionTimestamp != nil }) {
		return nil
	}
	// The deletion of a released volume may have begun, and Retain would hide that.
	return lists.Filter(volumes, func(v *volume) bool {
		return v.state == terminating && !deleteguard.Retains(v.pv) && !v.mustStayUnchanged()
	})
}

// retainAll sets Retain on the volumes in parallel, and returns the error of each write.
func (u *undeleter) retainAll(ctx context.Context, volumes []*volume) []error {
	errs := make([]error, len(volumes))
	var mu sync.Mutex
	u.client.inParallel(ctx, len(volumes), func(i int) {
		written, err := u.write(ctx, volumes[i].pv, volumes[i].retainPatch())
		errs[i] = err

		mu.Lock()
		defer mu.Unlock()
		if err == nil && deleteguard.Retains(written) {
			u.noteRetained(volumes[i])
		}
	})
	return errs
}

// withRetainedVolumes adds the PVs that have got Retain, if any, to an error that ends the command.
func (u *undeleter) withRetainedVolumes(err error) error {
	if len(u.retained) == 0 {
		return err
	}
	return fmt.Errorf("%w. %s", err, formatNames("PersistentVolume[|s] %s got the reclaim policy Retain, which keeps "+
		"[its|their] data. To finish the rescue, run undelete again", sets.List(u.retained)))
}
