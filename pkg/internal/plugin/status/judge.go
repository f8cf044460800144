package status

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

// view is what the caller wants to see, and when.
type view struct {
	only      string // the driver; "" for all
	namespace string // of the claims; "" for all
	now       time.Time
	// caller has the options of the command.
	caller *options.Options
}

// shows reports whether the caller wants to see the claims of a namespace.
func (v view) shows(namespace string) bool { return v.namespace == "" || v.namespace == namespace }

func (v view) showsDriver(name string) bool { return v.only == "" || v.only == name }

// judge returns the report about a snapshot.
func judge(s *snapshot, v view) report {
	r := report{
		Version: query.ReportVersion, Time: v.now.UTC().Truncate(time.Second), ServerVersion: s.serverVersion, Namespace: v.namespace,
		Drivers: []driverReport{},
	}
	drivers, notCSI := sortByDriver(s, v)
	survey := s.followClaims(v.now).Survey(v.namespace, v.only)
	drivers.addFindings(s, v, survey.Decisive)
	names := s.Assign(sets.List(sets.KeySet(drivers))...).Insert(locate.NoDriver)
	var unnamed string
	if v.only != "" {
		if !names.Has(v.only) {
			unnamed = "no object that can be read names driver " + v.only
		}
		names = sets.New(v.only)
	}
	warned := rollouts{}
	for _, name := range sets.List(names) {
		d := drivers.of(name, s, v)
		if d.isRelevant() || v.only != "" {
			r.Drivers = append(r.Drivers, d.report(warned))
		}
	}
	if v.only == "" {
		r.ClaimsNotCSI = notCSI
	}
	r.Drivers = append(r.Drivers, strangerReports(s, r.Drivers, v, warned)...)
	slices.SortStableFunc(r.Drivers, func(a, b driverReport) int { return stuckFirst(a.isStuck(), b.isStuck()) })
	r.Reports = s.reportedVolumes(v)
	r.addClasses(drivers, s, v)

	// Some lists are read on demand, so their errors are known only now.
	r.Unknown = waits.Unknowns(s.err())
	r.conclude(cmp.Or(s.blindness(v.namespace), unnamed))
	r.addWarnings(survey)
	return r
}

// addWarnings adds the problems of PVCs that don't count as stuck, and points to them in the summary.
func (r *report) addWarnings(s waits.Survey) {
	r.Warnings = append(r.Warnings, s.Warnings...)
	if s.BeyondCSI {
		r.Summary = strings.Replace(r.Summary, "Nothing is stuck", "No CSI volume is stuck", 1)
	}
	if len(s.Warnings) > 0 && r.Verdict == verdictOK {
		r.Summary = strings.TrimSuffix(r.Summary, ".") + ", but " + query.Count(len(s.Warnings), "warning needs", "warnings need") + " attention."
	}
}

// blindness returns why it cannot be said that nothing is stuck, "" if it can. A user who lacks other rights than those
// on claims and PersistentVolumes lacks them always, and gets the answer for what they see. A list that has failed may
// hide the very trouble that they look for. Whoever asks for a namespace needs only its claims.
func (s *snapshot) blindness(namespace string) string {
	switch {
	case namespace == "" && (s.claimsErr != nil || s.pvsErr != nil):
		return "not all claims and PersistentVolumes can be read; -n asks for one namespace"
	case locate.ErrIn(namespace, s.claimsErr) != nil:
		return "the claims of namespace " + namespace + " cannot be read"
	case slices.ContainsFunc(waits.Leaves(s.err()), func(err error) bool { return !apierr.Refused(err) }):
		return "a request to the API server has failed"
	}
	return ""
}

// hasUnknown reports whether the state of the sidecar or the cause of a wait cannot be seen.
func (d driverReport) hasUnknown() bool {
	isUnknown := func(c cause) bool { return c.Reason == waits.ReasonUnknown }
	return d.Sidecar != nil && d.Sidecar.State == locate.Unknown ||
		slices.ContainsFunc(d.lists(), func(l list) bool { return slices.ContainsFunc(l.Causes, isUnknown) })
}

func (d *driverReport) isStuck() bool {
	return d.Sidecar.isBroken() || slices.ContainsFunc(d.lists(), func(l list) bool { return l.Stuck > 0 })
}

// next returns the command that tells most about the trouble of a driver whose sidecar has that health, "" for none.
func (d *driverReport) next(h locate.Health) string {
	if s := d.Sidecar; h.State != locate.Down && s.isBroken() {
		h = s.Workloads[slices.IndexFunc(s.Workloads, s.isFault)].health
	}
	switch {
	case h.Kubectl != "" && d.isStuck():
		return "kubectl " + h.Kubectl
	case h.Check != "":
		return hint.PluginName + " " + h.Check
	}
	for _, l := range d.lists() {
		if l.Stuck > 0 {
			return hint.PluginName + " " + l.Causes[0].next
		}
	}
	if h.State == locate.Unknown && h.Kubectl != "" {
		return "kubectl " + h.Kubectl
	}
	return ""
}

// conclude sets the verdict, the summary and the warnings. blind is why objects that may be stuck cannot be seen, "" for no reason.
func (r *report) conclude(blind string) {
	total, broken := &driverReport{}, 0
	for _, d := range r.Drivers {
		for i, l := range d.lists() {
			total.lists()[i].Stuck += l.Stuck
		}
		total.polled += d.polled
		if d.Sidecar.isBroken() {
			broken++
		}
	}
	if total.polled > guard.MaxPolled {
		r.Warnings = append(r.Warnings, guard.TooManyPolled(total.polled))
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
	where := ""
	if r.Namespace != "" {
		where = " in namespace " + r.Namespace
	}
	switch {
	case len(stuck) > 0:
		r.Verdict, r.Summary = verdictStuck, "Stuck"+where+": "+strings.Join(stuck, ", ")+"."
	case blind != "":
		r.Verdict, r.Summary = verdictUnknown, "Whether something is stuck is unknown: "+blind+"."
	case len(r.Unknown) > 0, slices.ContainsFunc(r.Drivers, driverReport.hasUnknown):
		r.Verdict, r.Summary = verdictOK, "Nothing is stuck"+where+", as far as can be seen."
	default:
		r.Verdict, r.Summary = verdictOK, "Nothing is stuck"+where+"."
	}
}
