package options

import (
	"fmt"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
)

// Findings collects errors and warnings while flags are validated, so that the user sees all of them
// at once. Methods that take a flag expect its name without the dashes.
type Findings struct {
	Errs     []error
	Warnings []string
}

// Errorf adds an error.
func (f *Findings) Errorf(format string, args ...any) {
	f.Errs = append(f.Errs, fmt.Errorf(format, args...))
}

// warnIf adds a warning if the condition is true.
func (f *Findings) warnIf(condition bool, format string, args ...any) {
	if condition {
		f.Warnings = append(f.Warnings, fmt.Sprintf(format, args...))
	}
}

// addErrors adds err, if it isn't nil, for the flag. An error from errors.Join is split into its parts.
func (f *Findings) addErrors(flag string, err error) {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, one := range joined.Unwrap() {
			f.Errorf("--%s: %w", flag, one)
		}
	} else if err != nil {
		f.Errorf("--%s: %w", flag, err)
	}
}

// Positive checks that the value of a flag is above zero.
func (f *Findings) Positive(flag string, d time.Duration) {
	if d <= 0 {
		f.Errorf("--%s must be above zero, got %s", flag, d)
	}
}

func (f *Findings) notNegative(flag string, d time.Duration) {
	if d < 0 {
		f.Errorf("--%s must not be negative, got %s", flag, d)
	}
}

// Namespace checks that the value of a flag is empty or a valid namespace name.
func (f *Findings) Namespace(flag, name string) {
	if problems := validation.IsDNS1123Label(name); name != "" && len(problems) > 0 {
		f.Errorf("--%s: %q is not a namespace: %s", flag, name, strings.Join(problems, "; "))
	}
}

// checkLimits checks the values of the flags --<prefix>-qps and --<prefix>-burst.
func (f *Findings) checkLimits(prefix string, limits cluster.Limits) {
	if err := limits.Validate(); err != nil {
		f.Errorf("--%s-qps=%v with --%s-burst=%d: %w", prefix, limits.QPS, prefix, limits.Burst, err)
	}
}
