package loop

import (
	"errors"
	"fmt"
	"slices"
)

// maxFailures is the maximum number of errors that Failures keeps.
const maxFailures = 5

// Failures collects errors, for example in a loop over objects that continues after an error. The
// zero value is ready to use. It isn't safe for concurrent use.
type Failures struct {
	kept    []error
	omitted int
}

// Add adds an error, and ignores nil. Only the first few errors are kept, and the rest are counted.
func (f *Failures) Add(err error) {
	switch {
	case err == nil:
	case len(f.kept) < maxFailures:
		f.kept = append(f.kept, err)
	default:
		f.omitted++
	}
}

// Err joins the errors. It returns nil if there were none.
func (f *Failures) Err() error {
	if f.omitted == 0 {
		return errors.Join(f.kept...)
	}
	return errors.Join(append(slices.Clip(f.kept), fmt.Errorf("and %d more", f.omitted))...)
}
