package explain

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

// maxExplained limits how many objects of each kind are explained: PVCs that wait, bound PVCs that
// are stuck, and PersistentVolumes. So a lost zone doesn't hide the Pending PVCs.
const maxExplained = 100

// reportsJSON are the explanations of several objects. Its names are API, like those of reportJSON.
type reportsJSON struct {
	Version int          `json:"version"`
	Items   []reportJSON `json:"items"`
	// Driver is empty if the objects are those of all drivers.
	Driver string `json:"driver,omitempty"`
	// Remaining is how many younger claims are not explained, RemainingVolumes how many PersistentVolumes.
	Remaining        int `json:"remaining"`
	RemainingVolumes int `json:"remainingVolumes"`
	// Delayed is how many PersistentVolumes wait for their delete delay. They are not among the items.
	Delayed int `json:"delayed"`
	// Warnings are about the PVCs whose problem doesn't count as stuck. Unknown says what could not be read.
	Warnings []string `json:"warnings,omitempty"`
	Unknown  []string `json:"unknown,omitempty"`

	volumes int // among the items
}

// waiter names a claim or, without a namespace, a PersistentVolume that waits.
type waiter struct {
	namespace, name, driver string
	created                 time.Time
}

// sortKey orders objects of the same age: PVCs as the API server lists them, and then PersistentVolumes.
func (w waiter) sortKey() string { return cmp.Or(w.namespace, "~") + "/" + w.name }

// boundWaiters returns the bound PVCs that are stuck, and warnings about the other findings.
func (q *inquiry) boundWaiters() (all []waiter, warnings []string) {
	c := &q.followed.Cluster
	c.Now = q.clock.Now()
	stuck := sets.New[types.NamespacedName]()
	survey := c.Survey(metav1.NamespaceAll, q.Driver)
	for _, f := range survey.Decisive {
		if f.Stuck(c.Now) {
			stuck.Insert(f.Claim)
		}
	}

	for key := range stuck {
		all = append(all, waiter{key.Namespace, key.Name, c.DriverOf(key), q.claims[key].CreationTimestamp.Time})
	}
	return all, survey.Warnings
}

// waiters returns the PVCs and PersistentVolumes that wait. Unlike the caches of a sidecar, it knows
// the driver of a claim that waits for a node.
func (q *inquiry) waiters() (claims, volumes []waiter) {
	for _, claim := range q.claims {
		if waits.ClaimWaits(claim) {
			claims = append(claims, waiter{claim.Namespace, claim.Name, q.classes.DriverOf(claim), claim.CreationTimestamp.Time})
		}
	}
	for _, pv := range q.pvs {
		if waits.VolumeWaits(pv) && locate.VolumeDriver(pv) != locate.NoDriver {
			volumes = append(volumes, waiter{"", pv.Name, locate.VolumeDriver(pv), pv.CreationTimestamp.Time})
		}
	}
	return claims, volumes
}

// oldestFirst sorts the objects, and drops those of other drivers than the requested one.
func (q *inquiry) oldestFirst(all []waiter) []waiter {
	slices.SortFunc(all, func(a, b waiter) int {
		return cmp.Or(a.created.Compare(b.created), cmp.Compare(a.sortKey(), b.sortKey()))
	})
	return slices.DeleteFunc(all, func(w waiter) bool { return q.Driver != "" && w.driver != q.Driver })
}

// explainAll explains the oldest claims and PersistentVolumes that wait, one driver after the other.
func (q *inquiry) explainAll(ctx context.Context) (_ query.Answer, err error) {
	if err := q.list(ctx); err != nil {
		return nil, err
	}
	q.claims, err = q.followed.Claims()
	if err != nil {
		return nil, err
	}

	bound, warnings := q.boundWaiters()
	all := reportsJSON{Version: query.ReportVersion, Driver: q.Driver, Items: []reportJSON{}, Warnings: warnings}
	waiting, chosen := q.waiters() // For PersistentVolumes, admit applies the limit.
	for _, claims := range [][]waiter{q.oldestFirst(waiting), q.oldestFirst(bound)} {
		chosen = append(chosen, claims[:min(len(claims), maxExplained)]...)
		all.Remaining += max(0, len(claims)-maxExplained)
	}

	byDriver := map[string][]waiter{}
	for _, w := range q.oldestFirst(chosen) {
		byDriver[w.driver] = append(byDriver[w.driver], w)
	}
	for _, name := range slices.Sorted(maps.Keys(byDriver)) {
		if err := q.explainObjects(ctx, name, byDriver[name], &all); err != nil {
			return nil, err
		}
	}

	if slices.ContainsFunc(waits.Leaves(q.followed.Err), func(err error) bool { return !apierr.Refused(err) }) {
		return nil, q.followed.Err
	}
	all.Unknown = waits.Unknowns(q.followed.Err)
	return all, nil
}

// explainObjects adds the explanations of objects of one driver.
func (q *inquiry) explainObjects(ctx context.Context, driverName string, objects []waiter, all *reportsJSON) error {
	view, err := q.open(ctx, driverName)
	if err != nil {
		return err
	}
	defer view.close()
	for _, object := range objects {
		if object.namespace == "" && !all.admit(view.explainer, object.name) {
			continue
		}
		item, err := q.explain(ctx, view, object.namespace, object.name)
		if errors.Is(err, ErrNoObject) {
			continue // deleted meanwhile
		}
		if err != nil {
			return err
		}
		all.Items = append(all.Items, item)
	}
	return nil
}

// admit counts a PersistentVolume, and reports whether it becomes an item.
func (j *reportsJSON) admit(x *Explainer, name string) bool {
	pv := x.Reader.Cache.PV(name)
	switch {
	case pv == nil, x.Reader.OnOtherNode(pv):
	case !x.runsOriginal() && x.clock.Now().Before(x.Reader.DeletionDelay(pv).Until):
		j.Delayed++
	case j.volumes == maxExplained:
		j.RemainingVolumes++
	default:
		j.volumes++
		return true
	}
	return false
}

// WriteTable implements query.Answer. Unless wide, a long cause is shortened.
func (j reportsJSON) WriteTable(p *query.Page, wide bool) {
	switch {
	case len(j.Items) > 0:
	case j.Driver == "":
		p.Textf("No PVC is waiting for a volume, and no deletion is stuck.")
	default:
		p.Textf("No PVC of this driver is waiting for a volume, and no deletion is stuck.")
	}
	var rows [][]string
	for _, item := range j.Items {
		name, cause := item.Object.Name, query.OneLine(item.StatusCause)
		if item.Object.Namespace == "" {
			name = "pv/" + name
		}
		if !wide && !item.needsWholeCause {
			cause = query.Shorten(cause, query.TextWidth)
		}
		rows = append(rows, []string{query.OrNone(item.Object.Namespace), name, string(item.word), cause})
	}
	p.Table("", []string{"NAMESPACE", "NAME", "STATUS", "CAUSE"}, rows)
	if j.Remaining > 0 {
		p.Blank()
		p.Textf("%s not shown.", query.Count(j.Remaining, "newer PVC is", "newer PVCs are"))
	}
	if j.RemainingVolumes > 0 {
		p.Blank()
		p.Textf("%s not shown.", query.Count(j.RemainingVolumes, "more PersistentVolume is", "more PersistentVolumes are"))
	}
	if j.Delayed > 0 {
		p.Blank()
		p.Textf("%s for the delete delay, as intended.", query.Count(j.Delayed, "released volume is waiting", "released volumes are waiting"))
	}
	if len(j.Warnings)+len(j.Unknown) > 0 {
		p.Blank()
	}
	query.WriteWarnings(p, j.Warnings, wide)
	for _, sentence := range j.Unknown {
		p.Textf("Unknown: %s", sentence)
	}
}
