package options

import (
	"fmt"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
)

// Findings collect the errors and warnings of Validate.
type Findings struct {
	Errs     []error
	Warnings []string
}

// Errorf adds an error.
func (f *Findings) Errorf(format string, args ...any) {
	f.Errs = append(f.Errs, fmt.Errorf(format, args...))
}

// warnf adds a warning if when is true.
func (f *Findings) warnf(when bool, format string, args ...any) {
	if when {
		f.Warnings = append(f.Warnings, fmt.Sprintf(format, args...))
	}
}

// each adds the errors that err joins.
func (f *Findings) each(flag string, err error) {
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

// Namespace checks a flag's value that may be empty.
func (f *Findings) Namespace(flag, name string) {
	if problems := validation.IsDNS1123Label(name); name != "" && len(problems) > 0 {
		f.Errorf("--%s: %q is not a namespace: %s", flag, name, strings.Join(problems, "; "))
	}
}

// limits checks the rate limits of the flags that begin with prefix.
func (f *Findings) limits(prefix string, l cluster.Limits) {
	if err := l.Validate(); err != nil {
		f.Errorf("--%s-qps=%v with --%s-burst=%d: %w", prefix, l.QPS, prefix, l.Burst, err)
	}
}
