package deleted

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// Before --restart deletes anything, it sends its writes as server-side dry runs, so that a denied
// write can't leave the application down. Unlike an access review, a dry run also asks admission
// policies.

// dryRunAll sends the dry runs of each plan that has deletions ahead. With an error, it returns the
// plan that has failed.
func (u *undeleter) dryRunAll(ctx context.Context, r *rescue) (failed plan, err error) {
	for _, p := range lists.Filter(r.plans, r.hasDeletionsAhead) {
		if err := u.dryRunPlan(ctx, r, p); err != nil {
			return p, err
		}
	}
	return plan{}, nil
}

// dryRunRefusal returns the refusal for a dry run that has failed.
func dryRunRefusal(p plan, err error) refusal {
	refused := refusal{plan: p, cause: fmt.Sprintf("a dry run failed: %v. Fix that, and run the command again", err)}
	if mayLackPermission(err) {
		refused.resolution = contactAdministrator
	}
	return refused
}

// dryRunPlan sends the writes that replace the plan's claim as dry runs.
func (u *undeleter) dryRunPlan(ctx context.Context, r *rescue, p plan) error {
	// This copy of the undeleter marks all its writes as dry runs.
	dry := *u
	dry.dryRun = dryRunServer

	record := r.restartRecordFor(p)
	if _, err := dry.write(ctx, p.pv, p.reservePatch(record)); err != nil {
		return err
	}
	if p.existingClaim.DeletionTimestamp == nil {
		if err := dry.deleteClaim(ctx, p.existingClaim); err != nil {
			return err
		}
	}
	for _, pod := range r.workloads.podsHolding(p.target.Name) {
		if err := dry.deletePod(ctx, pod); err != nil {
			return err
		}
	}

	// The next claim comes from the saved copy if there is one, and otherwise from a StatefulSet.
	_, nextClaim := r.workloads.claimFromTemplate(p.target.Name)
	if record.Claim != nil {
		if err := dry.restoreManagers(ctx, p.existingClaim, record.Claim); err != nil {
			return err
		}
		nextClaim = record.Claim.claimFor(p)
	}
	if nextClaim == nil {
		// The StatefulSet was deleted after the restart had begun.
		return nil
	}

	// The old claim still exists, so some errors of the create are expected.
	err := dry.createClaim(ctx, nextClaim)
	switch {
	case apierrors.IsAlreadyExists(err):
		// The API server checks the name last, so all other checks have passed.
		return nil
	case apierr.OverQuota(err):
		return u.recheckQuotas(ctx, p.existingClaim, nextClaim, err)
	}
	return err
}

// recheckQuotas returns the quota error of a dry run, or nil if its only cause is that the old claim
// still counts.
func (u *undeleter) recheckQuotas(ctx context.Context, old, next *corev1.PersistentVolumeClaim, quotaErr error) error {
	list := u.client.CoreV1().ResourceQuotas(old.Namespace).List
	quotas, err := locate.All[corev1.ResourceQuota](ctx, locate.Query{Resource: "resourcequotas"}, list)
	if err != nil {
		return fmt.Errorf("%w. Whether the new PVC fits once the old one is gone is unknown (%s)",
			quotaErr, waits.Unreadable("list resourcequotas", err))
	}

	for _, quota := range quotas {
		if !fitsInstead(quota, old, next, u.inventory.Classes.Default()) {
			return quotaErr
		}
	}
	return nil
}

// fitsInstead reports whether the quota admits the next claim once the old claim is gone.
func fitsInstead(quota *corev1.ResourceQuota, old, next *corev1.PersistentVolumeClaim, defaultClass string) bool {
	nextClass := storagehelpers.GetPersistentVolumeClaimClass(next)
	if !storagehelpers.PersistentVolumeClaimHasClass(next) {
		// The claim gets the current default class, which may differ from the old claim's class.
		nextClass = defaultClass
	}
	freed := quotaUsage(old, storagehelpers.GetPersistentVolumeClaimClass(old))
	needed := quotaUsage(next, nextClass)

	for name, total := range needed {
		total.Add(quota.Status.Used[name])
		total.Sub(freed[name])
		if limit, isLimited := quota.Status.Hard[name]; isLimited && total.Cmp(limit) > 0 {
			return false
		}
	}
	return true
}

// quotaUsage returns what a claim of the given class counts against a quota.
func quotaUsage(claim *corev1.PersistentVolumeClaim, class string) corev1.ResourceList {
	one := resource.MustParse("1")
	size := *claim.Spec.Resources.Requests.Storage()
	classPrefix := corev1.ResourceName(class + ".storageclass.storage.k8s.io/")
	usage := corev1.ResourceList{
		corev1.ResourcePersistentVolumeClaims:               one,
		"count/persistentvolumeclaims":                      one,
		corev1.ResourceRequestsStorage:                      size,
		classPrefix + corev1.ResourcePersistentVolumeClaims: one,
		classPrefix + corev1.ResourceRequestsStorage:        size,
	}
	// Copies of a Quantity can share memory, and the caller adds to each of them.
	return usage.DeepCopy()
}
