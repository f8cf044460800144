package workload

import (
	"fmt"
	"iter"
	"strings"
)

// Any tenant can create a container that looks like a sidecar. Without these limits, a few variables
// that refer to each other would expand to gigabytes. A real sidecar needs a small fraction of them.
const (
	// maxEnvironmentBytes limits the names of a container's variables, and its expanded values and
	// arguments, in total.
	maxEnvironmentBytes = 64 << 10
	// maxSources limits the entries of envFrom, and also the ConfigMaps that are read.
	maxSources = 16
)

var errTooLarge = fmt.Errorf("its arguments and environment are not read, because they exceed %d KiB or %d sources",
	maxEnvironmentBytes>>10, maxSources)

// Environment has the environment variables of a container, as far as their values can be known from
// outside the container.
type Environment struct {
	// Missing has an error for each ConfigMap or key that does not exist, and without which the
	// container does not start.
	Missing []error

	// values has the variables whose values are known.
	values map[string]string
	// unknown has the variables that are set to a value that cannot be read, each with the reason.
	unknown map[string]error
	// unreadSources are the entries of envFrom that cannot be read.
	unreadSources []unreadSource
	// size is how many bytes count against maxEnvironmentBytes so far.
	size int
}

// unreadSource is an entry of envFrom that cannot be read, such as a Secret. It may set any variable
// whose name begins with its prefix.
type unreadSource struct {
	prefix string
	reason error
}

// Lookup returns the value of a variable, which is empty if the variable is not set. If it is set to
// a value that is not known, the error says why.
func (e *Environment) Lookup(name string) (string, error) {
	if reason := e.unknown[name]; reason != nil {
		return "", fmt.Errorf("the value of %s is not known: %w", name, reason)
	}
	return e.values[name], nil
}

// Unresolved returns an error if an expanded text still refers to a variable whose value is not
// known. A variable that is not set causes no error, because the kubelet does not expand it either.
func (e *Environment) Unresolved(text string) error {
	for _, name := range tokens(text) {
		if name == "" {
			continue
		}
		if _, err := e.Lookup(name); err != nil {
			return err
		}
		for _, source := range e.unreadSources {
			if strings.HasPrefix(name, source.prefix) {
				return fmt.Errorf("the value of %s is not known: %w", name, source.reason)
			}
		}
	}
	return nil
}

// expand replaces $(NAME) with the value of the variable, and $$ with $, as the kubelet does. A
// reference to a variable without a known value stays as it is. The result is incomplete if the
// Environment is too large afterward.
func (e *Environment) expand(text string) string {
	var expanded strings.Builder
	for token, name := range tokens(text) {
		if token == "$$" {
			token = "$"
		} else if value, known := e.values[name]; known && name != "" {
			token = value
		}

		// Counting the reference bounds the work on a text whose variables are all empty.
		e.size += len(name) + len(token)
		if e.isTooLarge() {
			break
		}
		expanded.WriteString(token)
	}
	return expanded.String()
}

// isTooLarge reports whether the container has exceeded maxEnvironmentBytes.
func (e *Environment) isTooLarge() bool {
	return e.size > maxEnvironmentBytes
}

// tokens splits a text into references of the form $(NAME), escapes of the form $$, and plain text.
// It yields each token with the name that it refers to, or with "" if it isn't a reference.
func tokens(text string) iter.Seq2[string, string] {
	return func(yield func(token, name string) bool) {
		// Knowing where the last reference can end saves a search of the whole text for each "$(".
		lastParenthesis := strings.LastIndexByte(text, ')')

		for start := 0; start < len(text); {
			rest := text[start:]
			token := rest
			name := ""
			switch nextDollar := strings.IndexByte(rest[1:], '$'); {
			case strings.HasPrefix(rest, "$$"):
				token = "$$"
			case strings.HasPrefix(rest, "$(") && start < lastParenthesis:
				name, _, _ = strings.Cut(rest[2:], ")")
				token = "$(" + name + ")"
			case nextDollar >= 0:
				token = rest[:nextDollar+1]
			}

			if !yield(token, name) {
				return
			}
			start += len(token)
		}
	}
}
