package explain

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/text"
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

// explainAll explains the oldest claims and PersistentVolumes that wait, one driver after the other.
func (q *inquiry) explainAll(ctx context.Context) (query.Answer, error) {
	claims, err := locate.Claims(ctx, q.api.Core, q.Driver, waits.ClaimWaits)
	if err != nil {
		return nil, err
	}
	volumes, err := locate.Volumes(ctx, q.api.Caches, q.Driver, waits.VolumeWaits)
	if err != nil {
		return nil, err
	}
	shown := min(len(claims), maxExplained)
	byDriver := map[string][]locate.Object{}
	for _, object := range slices.Concat(claims[:shown], volumes) {
		byDriver[object.Driver] = append(byDriver[object.Driver], object)
	}
	all := reportsJSON{
		Version: query.ReportVersion, Driver: q.Driver, Items: []reportJSON{}, Remaining: len(claims) - shown,
	}
	for _, name := range slices.Sorted(maps.Keys(byDriver)) {
		if err := q.explainObjects(ctx, name, byDriver[name], &all); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// explainObjects adds the explanations of objects of one driver.
func (q *inquiry) explainObjects(ctx context.Context, driverName string, objects []locate.Object, all *reportsJSON) error {
	view, err := q.open(ctx, driverName)
	if err != nil {
		return err
	}
	defer view.close()
	for _, object := range objects {
		if object.Namespace == "" && !all.admit(view.explainer, object.Name) {
			continue
		}
		item, err := view.explain(ctx, object.Namespace, object.Name)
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
	case time.Now().Before(x.Reader.DeletionDelay(pv).Until):
		j.Delayed++
	case j.volumes == maxExplained:
		j.RemainingVolumes++
	default:
		j.volumes++
		return true
	}
	return false
}

// WriteTable implements query.Answer. Unless wide, a cause is cut to one line.
func (j reportsJSON) WriteTable(w io.Writer, wide bool) {
	switch {
	case len(j.Items) > 0:
		fmt.Fprintln(w, "NAMESPACE\tNAME\tSTATUS\tCAUSE")
	case j.Driver == "":
		fmt.Fprintln(w, "No claim waits for a volume, and no deletion is stuck.")
	default:
		fmt.Fprintln(w, "No claim of the driver waits for a volume, and no deletion is stuck.")
	}
	for _, item := range j.Items {
		name, cause := item.Object.Name, strings.Join(strings.Fields(item.StatusCause), " ")
		if item.Object.Namespace == "" {
			name = "pv/" + name
		}
		if !wide {
			cause = text.Cut(cause, query.TableWidth)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", query.OrNone(item.Object.Namespace), name, item.word, cause)
	}
	if j.Remaining > 0 {
		fmt.Fprintf(w, "\n%s not shown.\n", query.Count(j.Remaining, "younger claim is", "younger claims are"))
	}
	if j.RemainingVolumes > 0 {
		fmt.Fprintf(w, "\n%s not shown.\n", query.Count(j.RemainingVolumes, "more PersistentVolume is", "more PersistentVolumes are"))
	}
	if j.Delayed > 0 {
		fmt.Fprintf(w, "\n%s for the delete delay, as intended.\n", query.Count(j.Delayed, "released volume waits", "released volumes wait"))
	}
}
