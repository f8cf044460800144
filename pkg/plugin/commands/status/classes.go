package status

// This file builds and prints the part of the report about StorageClasses: what deleting a PVC does
// to its volume, and which settings are mistaken. None of it affects the verdict.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// classReport says what deleting a PVC of a StorageClass does. Its JSON names are API.
type classReport struct {
	Name   string `json:"name"`
	Driver string `json:"driver"`
	retention.Fate
	// OtherPolicy counts the provisioned volumes whose reclaim policy differs from that of the
	// class. The Fate doesn't apply to those volumes.
	OtherPolicy int `json:"volumesWithOtherPolicy,omitempty"`

	// otherPolicyPVs names the volumes that OtherPolicy counts.
	otherPolicyPVs []string
}

// addClasses adds the StorageClasses of CSI drivers, and the mistakes in them and their PVCs. That
// includes the classes of drivers that have no section in the report.
func (r *report) addClasses(byName drivers, state *clusterState, v view) {
	usedInNamespace := sets.New[string]()
	for _, claim := range state.claims {
		if claim.Namespace == v.namespace {
			usedInNamespace.Insert(volume.ClassName(claim))
		}
	}

	for _, className := range slices.Sorted(maps.Keys(state.Classes)) {
		class := state.Classes[className]
		driverName := locate.DriverOfProvisioner(class.Provisioner)
		matchesNamespace := v.namespace == "" || usedInNamespace.Has(className)
		if !matchesNamespace || !v.showsDriver(driverName) || !state.IsCSI(driverName) {
			continue
		}

		d := byName.getOrAdd(driverName, state, v)
		r.Classes = append(r.Classes, d.classReport(class))
		for _, mistake := range retention.ClassMistakes(class, d.serving().DelayFlag) {
			r.Mistakes = append(r.Mistakes, "StorageClass "+className+": "+mistake)
		}
	}
	r.Mistakes = append(r.Mistakes, state.claimMistakes(v)...)
}

// classReport describes one of the driver's StorageClasses.
func (d *driver) classReport(class *storagev1.StorageClass) classReport {
	result := classReport{
		Name:   class.Name,
		Driver: d.name,
		Fate:   retention.OfClass(class, d.serving()),
	}

	classRetains := result.Outcome == retention.Retained
	for _, pv := range d.volumes {
		hasOtherPolicy := isProvisionedFrom(pv, class) && deleteguard.Retains(pv) != classRetains
		// The warning for such a class advises Retain, which can erase some deleted volumes.
		isRetainHarmful := classRetains && retention.RepairHazard(pv, nil) != ""
		if hasOtherPolicy && !isRetainHarmful && d.showsNamespace(deleteguard.ClaimOf(pv).Namespace) {
			result.otherPolicyPVs = append(result.otherPolicyPVs, pv.Name)
		}
	}
	result.OtherPolicy = len(result.otherPolicyPVs)
	return result
}

// isProvisionedFrom reports whether a volume was dynamically provisioned from the class. A static
// volume often names a class too, but never got its reclaim policy from that class.
func isProvisionedFrom(pv *corev1.PersistentVolume, class *storagev1.StorageClass) bool {
	isDynamic := shield.Provisioner(pv) != ""
	return isDynamic && storagehelpers.GetPersistentVolumeClass(pv) == class.Name
}

// claimMistakes describes the mistaken settings of the PVCs in the view. Each mistake is listed
// once with its PVCs, because a template gives the same mistake to many PVCs.
func (s *clusterState) claimMistakes(v view) []string {
	claimsByMistake := map[string][]string{}
	for key, claim := range s.claims {
		for _, mistake := range retention.ClaimMistakes(claim, s.Classes[volume.ClassName(claim)]) {
			driverName, isCSI := s.driverOf(claim)
			if isCSI && v.showsDriver(driverName) && v.showsNamespace(claim.Namespace) {
				claimsByMistake[mistake] = append(claimsByMistake[mistake], key.String())
			}
		}
	}

	var descriptions []string
	for mistake, claimNames := range claimsByMistake {
		descriptions = append(descriptions, "PVC "+waits.Enumerate(claimNames, ", ")+": "+mistake)
	}
	slices.Sort(descriptions)
	return descriptions
}

// writeClasses prints the table of StorageClasses, followed by the warnings about them.
func (r report) writeClasses(page *query.Page, wide bool) {
	var rows [][]string
	var unconfirmed []string
	for _, class := range r.Classes {
		rows = append(rows, []string{class.Name, class.Text})
		if class.IsUnconfirmed() {
			unconfirmed = append(unconfirmed, class.Name)
		}
	}

	if len(rows) > 0 {
		page.Blank()
		page.Table("", []string{"STORAGECLASS", retention.ClassColumn}, rows)
	}
	if len(unconfirmed) > 0 {
		page.Textf("For StorageClass %s, %s.", strings.Join(unconfirmed, ", "), retention.NoPromise)
	}
	for _, class := range r.Classes {
		class.writeOtherPolicy(page, wide)
	}
	for _, mistake := range r.Mistakes {
		page.Blank()
		page.Textf("Warning: %s.", mistake)
	}
}

// writeOtherPolicy names the volumes whose reclaim policy differs from that of the class. It prints
// no command to align the policies, because restoring Delete too early erases a rescued volume.
func (c classReport) writeOtherPolicy(page *query.Page, wide bool) {
	if c.OtherPolicy == 0 {
		return
	}
	volumesHave := query.Count(c.OtherPolicy, "existing volume has", "existing volumes have")
	pvNames := waits.Enumerate(c.otherPolicyPVs, ", ")
	if wide {
		pvNames = strings.Join(slices.Sorted(slices.Values(c.otherPolicyPVs)), ", ")
	}

	page.Blank()
	if c.Outcome == retention.Retained {
		query.WriteList(page, fmt.Sprintf("Warning: StorageClass %s has the reclaim policy Retain, but %s Delete: %s. "+
			"Deleting the PVC of such a volume erases its data, immediately unless a delete delay applies. "+
			"To keep the data, set Retain on the PV.",
			c.Name, volumesHave, pvNames))
		return
	}
	query.WriteList(page, fmt.Sprintf("Note: StorageClass %s has the reclaim policy Delete, but %s Retain: %s. "+
		"Such a volume is never deleted automatically. "+
		"After a rescue, restore Delete only once the new PVC is Bound, or the data can be erased: "+
		"see docs/deletion.md#restore-delete in the manual.",
		c.Name, volumesHave, pvNames))
}
