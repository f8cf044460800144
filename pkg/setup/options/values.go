package options

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
)

// count is a pflag.Value for a non-negative integer, such as a number of workers.
type count int

// countVar adds a flag for a count.
func countVar(fs *pflag.FlagSet, n *int, name string, value int, usage string) {
	*n = value
	fs.Var((*count)(n), name, usage)
}

// Set accepts decimal, hexadecimal, octal and binary numbers.
func (c *count) Set(text string) error {
	n, err := strconv.ParseUint(text, 0, 31) // 31 bits fit in an int on every platform.
	if err != nil {
		return errors.Unwrap(err) // pflag's message already quotes the text.
	}
	*c = count(n)
	return nil
}

func (c *count) String() string { return strconv.Itoa(int(*c)) }

// Type is the kind of value that the usage text shows.
func (c *count) Type() string { return "uint" }

// durationWithDays is a pflag.Value for a duration that may begin with whole days, such as 7d.
type durationWithDays time.Duration

// Set accepts a negative duration, so that Validate can report it together with all other mistakes.
func (d *durationWithDays) Set(text string) error {
	length, err := time.ParseDuration(delay.InHours(text))
	if err != nil {
		return delay.ErrInvalid
	}
	*d = durationWithDays(length)
	return nil
}

func (d *durationWithDays) String() string {
	if *d == 0 {
		return "0" // With "0s", the usage text would show a default.
	}
	return time.Duration(*d).String()
}

// Type is the kind of value that the usage text shows.
func (d *durationWithDays) Type() string { return "duration" }

// labels is a pflag.Value of the form "key:value,key:value". Repeated flags are merged.
type labels map[string]string

// Set adds the pairs in text. Each pair must contain exactly one colon.
func (l *labels) Set(text string) error {
	merged := maps.Clone(*l)
	if merged == nil {
		merged = labels{}
	}
	for item := range strings.SplitSeq(text, ",") {
		parts := strings.Split(item, ":")
		if len(parts) != 2 {
			return fmt.Errorf("%q is not key:value", item)
		}
		merged[strings.TrimSpace(parts[0])] = strings.TrimSpace(parts[1])
	}
	*l = merged
	return nil
}

// String returns the pairs sorted by key, in the form that Set reads.
func (l *labels) String() string {
	if l == nil {
		return ""
	}
	pairs := make([]string, 0, len(*l))
	for _, key := range slices.Sorted(maps.Keys(*l)) {
		pairs = append(pairs, key+":"+(*l)[key])
	}
	return strings.Join(pairs, ",")
}

// Type is the kind of value that the usage text shows.
func (l *labels) Type() string { return "key:value,..." }
