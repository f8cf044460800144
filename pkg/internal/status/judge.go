package status

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/waits"
)

// view is what the caller wants to see, and when.
type view struct {
	only string // the driver; "" for all
	// program begins a command of ours, and sameCluster has the flags of all commands.
	program, sameCluster string
	now                  time.Time
}

// judge returns the report about a snapshot.
func judge(s *snapshot, v view) report {
	r := report{
		Version: query.ReportVersion, Time: v.now.UTC().Truncate(time.Second), ServerVersion: s.serverVersion,
		Drivers: []driverReport{}, Unknown: unknowns(s.err()),
	}
	drivers := sortByDriver(s, v)
	names := s.Assign(sets.List(sets.KeySet(drivers))...).Insert(locate.NoDriver)
	if v.only != "" {
		names = sets.New(v.only)
	}
	for _, name := range sets.List(names) {
		d := drivers.of(name, s, v)
		if d.isRelevant() || v.only != "" {
			r.Drivers = append(r.Drivers, d.report())
		}
	}
	for _, stranger := range s.SidecarsOf("") {
		if v.only == "" {
			r.Drivers = append(r.Drivers, strangerReport(s, stranger, v))
		}
	}
	slices.SortStableFunc(r.Drivers, func(a, b driverReport) int { return stuckFirst(a.isStuck(), b.isStuck()) })
	r.conclude(s.claimsErr != nil || s.pvsErr != nil)
	return r
}

func (d *driverReport) isStuck() bool {
	return d.Sidecar.isBroken() || slices.ContainsFunc(d.lists(), func(l list) bool { return l.Stuck > 0 })
}

// next returns the command that tells most about the trouble of a driver whose sidecar has that health, "" for none.
func (d *driverReport) next(h locate.Health, v view) string {
	switch {
	case h.Kubectl != "" && d.isStuck():
		return "kubectl " + h.Kubectl + v.sameCluster
	case h.Check != "":
		return v.program + " " + h.Check + v.sameCluster
	}
	for _, l := range d.lists() {
		if l.Stuck > 0 {
			return v.program + " " + l.Causes[0].next + v.sameCluster
		}
	}
	if h.State == locate.Unknown && h.Kubectl != "" {
		return "kubectl " + h.Kubectl + v.sameCluster
	}
	return ""
}

// conclude sets the verdict and the summary. blind means that objects that may be stuck cannot be read.
func (r *report) conclude(blind bool) {
	total, broken := &driverReport{}, 0
	for _, d := range r.Drivers {
		for i, l := range d.lists() {
			total.lists()[i].Stuck += l.Stuck
		}
		if d.Sidecar.isBroken() {
			broken++
		}
	}
	var stuck []string
	if broken > 0 {
		stuck = append(stuck, query.Count(broken, "sidecar", "sidecars"))
	}
	for _, l := range total.lists() {
		if l.Stuck > 0 {
			stuck = append(stuck, query.Count(l.Stuck, l.one, l.many))
		}
	}
	switch {
	case len(stuck) > 0:
		r.Verdict, r.Summary = verdictStuck, "Stuck: "+strings.Join(stuck, ", ")+"."
	case blind:
		r.Verdict, r.Summary = verdictUnknown, "Whether something is stuck is unknown: not all claims and PersistentVolumes can be read."
	case len(r.Unknown) > 0:
		r.Verdict, r.Summary = verdictOK, "Nothing is stuck, as far as can be seen."
	default:
		r.Verdict, r.Summary = verdictOK, "Nothing is stuck."
	}
}

// unknowns returns sentences about the lists that have failed. All that were refused share one.
func unknowns(err error) []string {
	var sentences, refused []string
	var refusal error
	for _, one := range leaves(err) {
		if failed, ok := errors.AsType[*locate.ListError](one); ok && apierrors.IsForbidden(one) {
			refused, refusal = append(refused, failed.Resource), one
		} else {
			sentences = append(sentences, one.Error())
		}
	}
	if refusal != nil {
		sentences = append(sentences, waits.Unreadable(fmt.Sprintf("list all %s", strings.Join(refused, ", ")), refusal))
	}
	return sentences
}

// leaves undoes errors.Join.
func leaves(err error) (all []error) {
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok && err != nil {
		return []error{err}
	}
	if ok {
		for _, part := range joined.Unwrap() {
			all = append(all, leaves(part)...)
		}
	}
	return all
}
