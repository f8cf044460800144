package app

import (
	"fmt"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
)

// findings collect the errors and warnings of Validate.
type findings struct {
	errs     []error
	warnings []string
}

func (f *findings) errorf(format string, args ...any) {
	f.errs = append(f.errs, fmt.Errorf(format, args...))
}

// warnf adds a warning if when is true.
func (f *findings) warnf(when bool, format string, args ...any) {
	if when {
		f.warnings = append(f.warnings, fmt.Sprintf(format, args...))
	}
}

// each adds the errors that err joins.
func (f *findings) each(flag string, err error) {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, one := range joined.Unwrap() {
			f.errorf("--%s: %w", flag, one)
		}
	} else if err != nil {
		f.errorf("--%s: %w", flag, err)
	}
}

func (f *findings) positive(flag string, d time.Duration) {
	if d <= 0 {
		f.errorf("--%s must be above zero, is %s", flag, d)
	}
}

func (f *findings) notNegative(flag string, d time.Duration) {
	if d < 0 {
		f.errorf("--%s must not be negative, is %s", flag, d)
	}
}

// namespace checks a flag's value that may be empty.
func (f *findings) namespace(flag, name string) {
	if problems := validation.IsDNS1123Label(name); name != "" && len(problems) > 0 {
		f.errorf("--%s: %q is not a namespace: %s", flag, name, strings.Join(problems, "; "))
	}
}

// limits checks the rate limits of the flags that begin with prefix.
func (f *findings) limits(prefix string, l cluster.Limits) {
	if err := l.Validate(); err != nil {
		f.errorf("--%s-qps=%v with --%s-burst=%d: %w", prefix, l.QPS, prefix, l.Burst, err)
	}
}
