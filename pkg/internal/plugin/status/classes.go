package status

import (
	"maps"
	"slices"
	"strings"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// classReport says what deleting a claim of a StorageClass does. Its names are API.
type classReport struct {
	Name   string `json:"name"`
	Driver string `json:"driver"`
	retention.Fate
	// OtherPolicy counts the provisioned volumes whose reclaim policy differs from the class's. Fate does not apply to them.
	OtherPolicy int `json:"volumesWithOtherPolicy,omitempty"`

	otherPolicy []string
	// unconfirmed means that the text of Fate depends on which program serves the driver, and that is unknown.
	unconfirmed bool
}

// addClasses adds the classes of CSI drivers, and the mistakes in them and their claims. A driver need not be listed
// for that, and the verdict does not depend on it.
func (r *report) addClasses(all drivers, s *snapshot, v view) {
	used := sets.New[string]()
	for _, claim := range s.claims {
		if claim.Namespace == v.namespace {
			used.Insert(volume.ClassName(claim))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.Classes)) {
		class := s.Classes[name]
		driverName := locate.DriverOfProvisioner(class.Provisioner)
		inView := v.showsDriver(driverName) && (v.namespace == "" || used.Has(name))
		if !inView || !s.IsCSI(driverName) {
			continue
		}
		d := all.of(driverName, s, v)
		r.Classes = append(r.Classes, d.classReport(class))
		for _, mistake := range retention.ClassMistakes(class, d.delayFlag()) {
			r.Mistakes = append(r.Mistakes, "StorageClass "+name+": "+mistake)
		}
	}
	r.Mistakes = append(r.Mistakes, s.claimMistakes(v)...)
}

func (d *driver) classReport(class *storagev1.StorageClass) classReport {
	r := classReport{Name: class.Name, Driver: d.name, Fate: retention.OfClass(class, d.delayFlag())}
	l, sidecars := d.leadership(), d.SidecarsOf(d.name)
	r.Served = l.RunsOurs(sidecars...)
	if l.RunsOriginal(sidecars...) {
		r.Fate = r.UnderOriginal()
	} else {
		r.unconfirmed = !r.Served && r.NeedsOurs()
	}
	for _, pv := range d.volumes {
		// A static volume often names a class, but never got its policy from that class.
		isFromClass := storagehelpers.GetPersistentVolumeClass(pv) == class.Name && pv.Annotations[wellknown.AnnProvisionedBy] != ""
		differs := guard.Retains(pv) != (r.Outcome == retention.Retained)
		if isFromClass && differs && d.shows(guard.ClaimOf(pv).Namespace) {
			r.otherPolicy = append(r.otherPolicy, pv.Name)
		}
	}
	r.OtherPolicy = len(r.otherPolicy)
	return r
}

// claimMistakes names each mistake once, because a template gives it to many claims.
func (s *snapshot) claimMistakes(v view) (all []string) {
	claims := map[string][]string{}
	for key, claim := range s.claims {
		for _, mistake := range retention.ClaimMistakes(claim, s.Classes[volume.ClassName(claim)]) {
			if name, isCSI := s.driverOf(claim); isCSI && v.showsDriver(name) && v.shows(claim.Namespace) {
				claims[mistake] = append(claims[mistake], key.String())
			}
		}
	}
	for mistake, names := range claims {
		all = append(all, "PVC "+waits.Enumerate(names, ", ")+": "+mistake)
	}
	slices.Sort(all)
	return all
}

// delayFlag returns the --delete-delay in force, or nil if it is unknown.
func (d *driver) delayFlag() *time.Duration {
	if !d.flagDecided { // Every waiting PVC asks for it.
		d.flag, d.flagDecided = d.leadership().DeleteDelay(d.caller, d.SidecarsOf(d.name)...), true
	}
	return d.flag
}

func (r report) writeClasses(p *query.Page, wide bool) {
	var rows [][]string
	var unconfirmed []string
	for _, class := range r.Classes {
		rows = append(rows, []string{class.Name, class.Text})
		if class.unconfirmed {
			unconfirmed = append(unconfirmed, class.Name)
		}
	}
	if len(rows) > 0 {
		p.Blank()
		p.Table("", []string{"STORAGECLASS", retention.ClassColumn}, rows)
	}
	if len(unconfirmed) > 0 {
		p.Textf("For StorageClass %s, %s.", strings.Join(unconfirmed, ", "), retention.NoPromise)
	}
	for _, class := range r.Classes {
		class.writeOtherPolicy(p, wide)
	}
	for _, mistake := range r.Mistakes {
		p.Blank()
		p.Textf("Warning: %s.", mistake)
	}
}

// writeOtherPolicy prints no command, because restoring Delete too early erases a rescued volume.
func (c classReport) writeOtherPolicy(p *query.Page, wide bool) {
	if c.OtherPolicy == 0 {
		return
	}
	count, names := query.Count(c.OtherPolicy, "existing volume has", "existing volumes have"), waits.Enumerate(c.otherPolicy, ", ")
	if wide {
		names = strings.Join(slices.Sorted(slices.Values(c.otherPolicy)), ", ")
	}
	p.Blank()
	if c.Outcome == retention.Retained {
		p.Textf("Warning: StorageClass %s has the reclaim policy Retain, but %s Delete: %s. Deleting the PVC of such a volume "+
			"erases its data, immediately unless a delete delay applies. To keep the data, set Retain on the PV.", c.Name, count, names)
		return
	}
	p.Textf("Note: StorageClass %s has the reclaim policy Delete, but %s Retain: %s. Such a volume is never deleted automatically. "+
		"After a rescue, restore Delete only once the new PVC is Bound, or the data can be erased.", c.Name, count, names)
}
