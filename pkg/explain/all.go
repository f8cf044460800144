package explain

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/text"
)

// maxExplained limits how many claims are explained, because each takes several requests.
const maxExplained = 100

// reportsJSON are the explanations of several claims. Its names are API, like those of reportJSON.
type reportsJSON struct {
	Version int          `json:"version"`
	Items   []reportJSON `json:"items"`
	// Driver is empty if the claims are those of all drivers.
	Driver string `json:"driver,omitempty"`
	// Remaining is how many younger claims are not explained.
	Remaining int `json:"remaining"`
}

// explainAll explains the oldest claims that are not bound, one driver after the other.
func (q *inquiry) explainAll(ctx context.Context) (query.Answer, error) {
	claims, err := locate.UnboundClaims(ctx, q.api.Core, q.Driver)
	if err != nil {
		return nil, err
	}
	shown := min(len(claims), maxExplained)
	byDriver := map[string][]locate.Claim{}
	for _, claim := range claims[:shown] {
		byDriver[claim.Driver] = append(byDriver[claim.Driver], claim)
	}
	all := reportsJSON{
		Version: query.ReportVersion, Driver: q.Driver, Items: []reportJSON{}, Remaining: len(claims) - shown,
	}
	for _, name := range slices.Sorted(maps.Keys(byDriver)) {
		items, err := q.explainClaims(ctx, name, byDriver[name])
		if err != nil {
			return nil, err
		}
		all.Items = append(all.Items, items...)
	}
	return all, nil
}

// explainClaims explains claims of one driver.
func (q *inquiry) explainClaims(ctx context.Context, driverName string, claims []locate.Claim) ([]reportJSON, error) {
	view, err := q.open(ctx, driverName)
	if err != nil {
		return nil, err
	}
	defer view.close()
	var items []reportJSON
	for _, claim := range claims {
		view.report.Claim, err = view.explainer.Claim(ctx, claim.Namespace, claim.Name)
		if errors.Is(err, ErrNoObject) {
			continue // deleted meanwhile
		}
		if err != nil {
			return nil, err
		}
		item, err := view.report.json()
		if err != nil {
			return nil, err
		}
		items = append(items, item)
	}
	return items, nil
}

// WriteTable implements query.Answer. Unless wide, a cause is cut to one line.
func (j reportsJSON) WriteTable(w io.Writer, wide bool) {
	switch {
	case len(j.Items) == 0 && j.Driver == "":
		fmt.Fprintln(w, "No claim waits for a volume.")
		return
	case len(j.Items) == 0:
		fmt.Fprintln(w, "No claim of the driver waits for a volume.")
		return
	}
	fmt.Fprintln(w, "NAMESPACE\tNAME\tSTATUS\tCAUSE")
	for _, item := range j.Items {
		cause := strings.Join(strings.Fields(item.StatusCause), " ")
		if !wide {
			cause = text.Cut(cause, query.TableWidth)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", item.Object.Namespace, item.Object.Name, item.Status, cause)
	}
	if j.Remaining > 0 {
		fmt.Fprintf(w, "\n%d younger claims are not shown.\n", j.Remaining)
	}
}
