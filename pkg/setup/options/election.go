package options

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/api/validate/content"
)

// jitterFactor has the value of client-go's leaderelection.JitterFactor. Importing that package
// would add the informers of all API groups to the build.
const jitterFactor = 1.2

// Election holds the flags for leader election. app.ElectionOptions documents the fields.
type Election struct {
	Enabled       bool
	Namespace     string
	LeaseDuration time.Duration
	RenewDeadline time.Duration
	RetryPeriod   time.Duration
	Labels        map[string]string
}

func (*Election) title() string { return "Leader election" }

func (e *Election) addFlags(fs *pflag.FlagSet) {
	fs.BoolVar(&e.Enabled, "leader-election", false,
		"Use a Lease so that only one of several replicas is active at a time.")
	fs.StringVar(&e.Namespace, "leader-election-namespace", "",
		"The `namespace` of the leader Lease and the operation Leases. Defaults to the POD_NAMESPACE environment variable, "+
			"then the service account's namespace, then default.")
	fs.DurationVar(&e.LeaseDuration, "leader-election-lease-duration", 15*time.Second,
		"How long other replicas wait after they last saw the leader Lease renewed. Must be greater than --leader-election-renew-deadline. "+
			"A leader that has lost its driver exits after this time, or after 30s if that is less.")
	fs.DurationVar(&e.RenewDeadline, "leader-election-renew-deadline", 10*time.Second,
		"Deadline for renewing the leader Lease. Work pauses while the last renewal is older than this. "+
			"Must be greater than 1.2 times --leader-election-retry-period.")
	fs.DurationVar(&e.RetryPeriod, "leader-election-retry-period", 5*time.Second,
		"Interval between attempts to acquire or renew the leader lease.")
	fs.Var((*labels)(&e.Labels), "leader-election-labels", "Labels to add to the leader Lease and to the operation Leases.")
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
		if problems := append(content.IsLabelKey(key), content.IsLabelValue(value)...); len(problems) > 0 {
			f.Errorf("--leader-election-labels: %s:%s is not a valid label: %s", key, value, strings.Join(problems, "; "))
		}
	}
}

func (e *Election) validateDurations(f *Findings) {
	if e.LeaseDuration < time.Second ||
		e.LeaseDuration <= e.RenewDeadline ||
		e.RetryPeriod <= 0 ||
		e.RenewDeadline <= time.Duration(jitterFactor*float64(e.RetryPeriod)) {
		f.Errorf("--leader-election-lease-duration (%s) must be at least 1s and above --leader-election-renew-deadline (%s), which must be above 1.2 times --leader-election-retry-period (%s), which must be above zero",
			e.LeaseDuration, e.RenewDeadline, e.RetryPeriod)
	}

	// Warn if the lease duration exceeds the renew deadline only by its fraction of a second.
	storedDuration := e.LeaseDuration.Truncate(time.Second)
	f.warnIf(e.LeaseDuration > e.RenewDeadline && e.RenewDeadline >= storedDuration,
		"a Lease stores whole seconds, so other replicas wait %s instead of %s, which does not exceed the renew deadline of %s",
		storedDuration, e.LeaseDuration, e.RenewDeadline)
}
