package explain

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

// maxExplained limits how many claims, and how many PersistentVolumes, are explained: each takes several requests.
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

	volumes int // among the items
}

// waiter names a claim or, without a namespace, a PersistentVolume that waits.
type waiter struct {
	namespace, name, driver string
	created                 time.Time
}

// listWaiters returns the objects that wait, the oldest first. Unlike the caches of a sidecar, it knows the driver of a
// claim that waits for a node.
func (q *inquiry) listWaiters(ctx context.Context) ([]waiter, error) {
	if err := q.list(ctx); err != nil {
		return nil, err
	}
	all, err := q.strandedWaiters(ctx)
	if err != nil {
		return nil, err
	}
	claims := q.api.Caches.CoreV1().PersistentVolumeClaims
	err = locate.EachIn(ctx, locate.Query{Resource: "persistentvolumeclaims"}, claims, func(claim *corev1.PersistentVolumeClaim) {
		if waits.ClaimWaits(claim) {
			all = append(all, waiter{claim.Namespace, claim.Name, q.classes.DriverOf(claim), claim.CreationTimestamp.Time})
		}
	})
	for _, name := range slices.Sorted(maps.Keys(q.pvs)) {
		if pv := q.pvs[name]; waits.VolumeWaits(pv) && locate.VolumeDriver(pv) != locate.NoDriver {
			all = append(all, waiter{"", pv.Name, locate.VolumeDriver(pv), pv.CreationTimestamp.Time})
		}
	}
	slices.SortStableFunc(all, func(a, b waiter) int { return a.created.Compare(b.created) })
	return slices.DeleteFunc(all, func(w waiter) bool { return q.Driver != "" && w.driver != q.Driver }), err
}

// explainAll explains the oldest claims and PersistentVolumes that wait, one driver after the other.
func (q *inquiry) explainAll(ctx context.Context) (query.Answer, error) {
	waiters, err := q.listWaiters(ctx)
	if err != nil {
		return nil, err
	}
	byDriver, claims := map[string][]waiter{}, 0
	for _, w := range waiters {
		if w.namespace != "" {
			claims++
		}
		if w.namespace == "" || claims <= maxExplained { // For PersistentVolumes, admit decides.
			byDriver[w.driver] = append(byDriver[w.driver], w)
		}
	}
	all := reportsJSON{Version: query.ReportVersion, Driver: q.Driver, Items: []reportJSON{}, Remaining: max(0, claims-maxExplained)}
	for _, name := range slices.Sorted(maps.Keys(byDriver)) {
		if err := q.explainObjects(ctx, name, byDriver[name], &all); err != nil {
			return nil, err
		}
	}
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

// advisesDeletion reports whether the cause must not be shortened, because its advice could lose its condition.
func (j reportJSON) advisesDeletion() bool {
	return slices.ContainsFunc(j.Checks, func(c reportCheck) bool { return c.Type == checkVolumesCompatible })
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
		if !wide && !item.advisesDeletion() {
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
}
