package deleted

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// unclaimed is a PersistentVolume that once had a claim, and whose claimRef somebody has removed. Nothing tells whose data
// it has. Its names are API; docs/reference/undelete.md explains them.
type unclaimed struct {
	Volume  string    `json:"volume"`
	Driver  string    `json:"driver"`
	Class   string    `json:"class"`
	Size    string    `json:"size"`
	Created time.Time `json:"created"`
}

// hasLostClaimRef reports whether the PersistentVolume once had a claim, and has no claimRef now.
func hasLostClaimRef(pv *corev1.PersistentVolume) bool {
	has := func(annotation string) bool { return metav1.HasAnnotation(pv.ObjectMeta, annotation) }
	wasProvisioned := has(wellknown.AnnProvisionedBy)
	if pv.Spec.CSI != nil { // Static CSI volumes that were never used often have that annotation too.
		wasProvisioned = pv.Spec.CSI.VolumeAttributes[wellknown.AttributeIdentity] != ""
	}
	return pv.Spec.ClaimRef == nil && (wasProvisioned || has(storagehelpers.AnnBoundByController) || has(wellknown.AnnUndeleted))
}

// unclaimed returns those that may belong to the namespace of the snapshot. It includes Terminating ones, because Retain
// can still save them.
func (s *snapshot) unclaimed() (found []unclaimed) {
	for _, pv := range filter(s.pvs, hasLostClaimRef) {
		namespace := ""
		if pv.Spec.CSI != nil {
			namespace = pv.Spec.CSI.VolumeAttributes[wellknown.ParamClaimNamespace]
		}
		if s.namespace == "" || namespace == "" || namespace == s.namespace {
			found = append(found, unclaimed{
				Volume: pv.Name, Driver: locate.VolumeDriver(pv), Class: storagehelpers.GetPersistentVolumeClass(pv),
				Size: pv.Spec.Capacity.Storage().String(), Created: waits.CreatedAt(pv),
			})
		}
	}
	slices.SortFunc(found, func(a, b unclaimed) int { return cmp.Compare(a.Volume, b.Volume) })
	return found
}

// noVolumeLeft ends a message that says that no volume was found.
func (s *snapshot) noVolumeLeft() string {
	if len(s.unclaimed()) > 0 {
		return "its data may be on one of the PersistentVolumes without a claimRef"
	}
	return dataIsGone
}

// claimRefPatch returns the command that reserves such a volume, with placeholders for the names that are empty.
func claimRefPatch(pvName, namespace, claim string) string {
	return hint.Command(remedy.RestoreClaimRef(pvName, cmp.Or(namespace, "NAMESPACE"), cmp.Or(claim, "CLAIM")))
}

// writeUnclaimed adds the volumes and the patch, if there are any. namespace and claim are "" if the user has to fill them in.
func writeUnclaimed(p *query.Page, volumes []unclaimed, now time.Time, namespace, claim string) {
	if len(volumes) == 0 {
		return
	}
	rows := [][]string{{"VOLUME", "CLASS", "SIZE", "AGE"}}
	for _, v := range volumes {
		rows = append(rows, []string{v.Volume, query.OrNone(v.Class), v.Size, duration.HumanDuration(max(now.Sub(v.Created), 0))})
	}
	p.Textf("These PersistentVolumes once had a PVC, and have no claimRef now. Any new PVC of their class can get their data:")
	writeUnwrapped(p, "  ", rows)
	p.Textf("Each of them might be another tenant's. If you are sure that one has the data of your PVC, fill in the capitalized words, "+
		"and first run: %s Then use undelete for that PVC.", claimRefPatch("VOLUME", namespace, claim))
}
