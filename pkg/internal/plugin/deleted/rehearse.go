package deleted

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
)

// rehearse sends the writes of a plan as dry runs. Unlike an access review, that also asks admission policies.
func (u *undeleter) rehearse(ctx context.Context, r *rescue, p plan) error {
	dry, record := *u, r.record(p)
	dry.dryRun = dryRunServer
	if _, err := dry.write(ctx, p.pv, p.reservePatch(record)); err != nil {
		return err
	}
	if p.existing.DeletionTimestamp == nil {
		if err := dry.deleteClaim(ctx, p.existing); err != nil {
			return err
		}
	}
	for _, pod := range r.app.holders(p.target.Name) {
		if err := dry.deletePod(ctx, pod); err != nil {
			return err
		}
	}
	_, claim := r.app.template(p.target.Name)
	if record.Claim != nil {
		if err := dry.restoreManagers(ctx, p.existing, record.Claim); err != nil {
			return err
		}
		claim = record.Claim.claimFor(p)
	}
	if claim == nil { // The StatefulSet was deleted after the restart had begun.
		return nil
	}
	switch err := dry.createClaim(ctx, claim); {
	case apierrors.IsAlreadyExists(err): // That is checked last, so all else has passed.
		return nil
	case apierr.OverQuota(err):
		return u.recheckQuotas(ctx, p.existing, claim, err)
	default:
		return err
	}
}

// recheckQuotas returns the error of the dry run, unless its only cause is that the old claim still counts.
func (u *undeleter) recheckQuotas(ctx context.Context, old, next *corev1.PersistentVolumeClaim, exceeded error) error {
	quotas, err := locate.All[corev1.ResourceQuota](ctx, locate.Query{Resource: "resourcequotas"}, u.client.CoreV1().ResourceQuotas(old.Namespace).List)
	if err != nil {
		return fmt.Errorf("%w. Whether the new PVC fits once the old one is gone is unknown (%s)", exceeded, waits.Unreadable("list resourcequotas", err))
	}
	for _, quota := range quotas {
		if !fitsInstead(quota, old, next, u.inventory.Classes.Default()) {
			return exceeded
		}
	}
	return nil
}

// fitsInstead reports whether the quota admits the next claim once the old one is gone.
func fitsInstead(quota *corev1.ResourceQuota, old, next *corev1.PersistentVolumeClaim, defaultClass string) bool {
	nextClass := storagehelpers.GetPersistentVolumeClaimClass(next)
	if !storagehelpers.PersistentVolumeClaimHasClass(next) { // It gets today's default, which may not be the class of the old claim.
		nextClass = defaultClass
	}
	freed, needed := usage(old, storagehelpers.GetPersistentVolumeClaimClass(old)), usage(next, nextClass)
	for name, total := range needed {
		total.Add(quota.Status.Used[name])
		total.Sub(freed[name])
		if hard, limited := quota.Status.Hard[name]; limited && total.Cmp(hard) > 0 {
			return false
		}
	}
	return true
}

// usage returns what a claim of that class counts against a quota.
func usage(claim *corev1.PersistentVolumeClaim, class string) corev1.ResourceList {
	one, size := resource.MustParse("1"), *claim.Spec.Resources.Requests.Storage()
	ofClass := corev1.ResourceName(class + ".storageclass.storage.k8s.io/")
	return corev1.ResourceList{
		corev1.ResourcePersistentVolumeClaims: one, "count/persistentvolumeclaims": one, corev1.ResourceRequestsStorage: size,
		ofClass + corev1.ResourcePersistentVolumeClaims: one, ofClass + corev1.ResourceRequestsStorage: size,
	}.DeepCopy()
}
