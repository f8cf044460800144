package options

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/tools/leaderelection"
)

// Election configures leader election.
// app.ElectionOptions documents the fields.
type Election struct {
	Enabled                                   bool
	Namespace                                 string
	LeaseDuration, RenewDeadline, RetryPeriod time.Duration
	Labels                                    map[string]string
}

func (*Election) title() string { return "Leader election" }

func (e *Election) addFlags(fs *pflag.FlagSet) {
	fs.BoolVar(&e.Enabled, "leader-election", false, "Use a Lease so that only one of several replicas works at a time.")
	fs.StringVar(&e.Namespace, "leader-election-namespace", "",
		"The `namespace` of the leader lease and the Leases of operations. Empty means the environment variable POD_NAMESPACE, else the service account's, else default.")
	fs.DurationVar(&e.LeaseDuration, "leader-election-lease-duration", 15*time.Second,
		"How long other replicas wait after they last saw the leader lease renewed. Must be above --leader-election-renew-deadline.")
	fs.DurationVar(&e.RenewDeadline, "leader-election-renew-deadline", 10*time.Second,
		"Deadline of a renewal of the leader lease; while the lease is older, work waits. Must be above 1.2 times --leader-election-retry-period.")
	fs.DurationVar(&e.RetryPeriod, "leader-election-retry-period", 5*time.Second,
		"Interval of attempts to acquire or renew the leader lease.")
	fs.Var((*labels)(&e.Labels), "leader-election-labels", "Labels of the leader lease.")
}

func (e *Election) validate(_ Environment, f *Findings) {
	if e.Enabled {
		e.validateDurations(f)
		e.validateLease(f)
	}
}

// validateLease checks the namespace and the labels.
func (e *Election) validateLease(f *Findings) {
	f.Namespace("leader-election-namespace", e.Namespace)
	for _, key := range slices.Sorted(maps.Keys(e.Labels)) {
		value := e.Labels[key]
		if problems := append(validation.IsQualifiedName(key), validation.IsValidLabelValue(value)...); len(problems) > 0 {
			f.Errorf("--leader-election-labels: %s:%s is not a label: %s", key, value, strings.Join(problems, "; "))
		}
	}
}

func (e *Election) validateDurations(f *Findings) {
	if e.LeaseDuration < time.Second || e.LeaseDuration <= e.RenewDeadline || e.RetryPeriod <= 0 ||
		e.RenewDeadline <= time.Duration(leaderelection.JitterFactor*float64(e.RetryPeriod)) {
		f.Errorf("--leader-election-lease-duration (%s) must be at least 1s and above --leader-election-renew-deadline (%s), which must be above 1.2 times --leader-election-retry-period (%s), which must be above zero",
			e.LeaseDuration, e.RenewDeadline, e.RetryPeriod)
	}
	seconds := e.LeaseDuration.Truncate(time.Second)
	f.warnf(e.LeaseDuration > e.RenewDeadline &&
		e.RenewDeadline >= seconds, "a lease holds whole seconds: others wait %s and not %s, which is not above the renew deadline of %s", seconds, e.LeaseDuration, e.RenewDeadline)
}
