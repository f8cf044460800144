package deleted

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// unclaimedVolume is a PV that once had a claim, and whose claimRef somebody has removed. Nothing
// shows whose data it has, so the commands list it, but never choose it. Its JSON names are API,
// and docs/reference/undelete.md explains them.
type unclaimedVolume struct {
	Volume  string    `json:"volume"`
	Driver  string    `json:"driver"`
	Class   string    `json:"class"`
	Size    string    `json:"size"`
	Created time.Time `json:"created"`
}

// hasLostClaimRef reports whether the PV once had a claim, but has no claimRef.
func hasLostClaimRef(pv *corev1.PersistentVolume) bool {
	if pv.Spec.ClaimRef != nil {
		return false
	}
	wasBound := metav1.HasAnnotation(pv.ObjectMeta, storagehelpers.AnnBoundByController)
	wasUndeleted := metav1.HasAnnotation(pv.ObjectMeta, wellknown.AnnUndeleted)
	return wasProvisioned(pv) || wasBound || wasUndeleted
}

// wasProvisioned reports whether a provisioner created the PV, which it does only for a claim.
func wasProvisioned(pv *corev1.PersistentVolume) bool {
	if pv.Spec.CSI != nil {
		// Static CSI volumes that were never used often have the provisioned-by annotation too.
		return pv.Spec.CSI.VolumeAttributes[wellknown.AttributeIdentity] != ""
	}
	return shield.Provisioner(pv) != ""
}

// unclaimedVolumes returns the unclaimed volumes that may belong to the cluster state's namespace,
// sorted by name. It includes Terminating PVs, because Retain can still save them.
func (s *clusterState) unclaimedVolumes() []unclaimedVolume {
	var found []unclaimedVolume
	for _, pv := range lists.Filter(s.pvs, hasLostClaimRef) {
		// Some drivers record the claim's namespace in the volume's attributes.
		var namespace string
		if pv.Spec.CSI != nil {
			namespace = pv.Spec.CSI.VolumeAttributes[wellknown.ParamClaimNamespace]
		}
		isOfOtherNamespace := s.namespace != "" && namespace != "" && namespace != s.namespace
		if isOfOtherNamespace {
			continue
		}

		found = append(found, unclaimedVolume{
			Volume:  pv.Name,
			Driver:  locate.VolumeDriver(pv),
			Class:   storagehelpers.GetPersistentVolumeClass(pv),
			Size:    pv.Spec.Capacity.Storage().String(),
			Created: waits.CreatedAt(pv),
		})
	}
	query.Sort(found, func(a, b unclaimedVolume) int { return cmp.Compare(a.Volume, b.Volume) })
	return found
}

// dataIsGone ends a message that says that no volume was found.
const dataIsGone = "the data is gone, unless you have a backup or the storage system has kept it"

// noVolumeText ends a message that says that no volume was found. It says that the data is gone
// only if no unclaimed volume can have it.
func (s *clusterState) noVolumeText() string {
	if len(s.unclaimedVolumes()) > 0 {
		return "its data may be on one of the PersistentVolumes without a claimRef"
	}
	return dataIsGone
}

// claimRefCommand returns the command that reserves an unclaimed volume for a claim. An empty
// namespace or claim becomes a placeholder.
func claimRefCommand(pvName, namespace, claim string) string {
	return hint.Command(remedy.RestoreClaimRef(pvName, cmp.Or(namespace, "NAMESPACE"), cmp.Or(claim, "CLAIM")))
}

// writeUnclaimed adds a table of the volumes, if there are any, and the command that reserves one.
// namespace and claim are "" if the user has to fill them in.
func writeUnclaimed(page *query.Page, volumes []unclaimedVolume, now time.Time, namespace, claim string) {
	if len(volumes) == 0 {
		return
	}

	rows := [][]string{{"VOLUME", "CLASS", "SIZE", "AGE"}}
	for _, v := range volumes {
		age := duration.HumanDuration(max(now.Sub(v.Created), 0))
		rows = append(rows, []string{v.Volume, query.OrNone(v.Class), v.Size, age})
	}

	page.Textf("These PersistentVolumes once had a PVC, and have no claimRef now. " +
		"Any new PVC of their class can get their data:")
	writeUnwrapped(page, "  ", rows)
	page.Textf("Each of them might be another tenant's. "+
		"If you are sure that one has the data of your PVC, fill in the capitalized words, "+
		"and first run: %s Then use undelete for that PVC.", claimRefCommand("VOLUME", namespace, claim))
}
