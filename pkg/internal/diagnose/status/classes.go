package status

import (
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// classReport says what deleting a claim of a StorageClass does. Its names are API.
type classReport struct {
	Name   string `json:"name"`
	Driver string `json:"driver"`
	retention.Fate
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
		fate := retention.OfClass(class, d.delayFlag())
		fate.Served = d.leadership().RunsOurs(d.SidecarsOf(driverName)...)
		r.Classes = append(r.Classes, classReport{Name: name, Driver: driverName, Fate: fate})
		for _, mistake := range retention.ClassMistakes(class, d.delayFlag()) {
			r.Mistakes = append(r.Mistakes, "StorageClass "+name+": "+mistake)
		}
	}
	r.Mistakes = append(r.Mistakes, s.claimMistakes(v)...)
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
		all = append(all, "Claim "+waits.Enumerate(names, ", ")+": "+mistake)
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

func (r report) writeClasses(p *query.Page) {
	for _, served := range []bool{true, false} {
		var rows [][]string
		for _, class := range r.Classes {
			if class.Served == served {
				rows = append(rows, []string{class.Name, class.Text})
			}
		}
		if len(rows) == 0 {
			continue
		}
		p.Blank()
		p.Table("", []string{"STORAGECLASS", "THE VOLUME OF A DELETED CLAIM IS"}, rows)
		if !served {
			p.Textf("For each class of this table, %s.", retention.NoPromise)
		}
	}
	for _, mistake := range r.Mistakes {
		p.Blank()
		p.Textf("Warning: %s.", mistake)
	}
}
