package workload

import (
	"fmt"
	"regexp"
	"strings"
)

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

// variableReference matches $(NAME), and the $$ that escapes such a reference. Its group is the name,
// which is empty for $$.
var variableReference = regexp.MustCompile(`\$\$|\$\(([^)]*)\)`)

// Unresolved returns an error if an expanded text still refers to a variable whose value is not
// known. A variable that is not set causes no error, because the kubelet does not expand it either.
func (e *Environment) Unresolved(text string) error {
	for _, match := range variableReference.FindAllStringSubmatch(text, -1) {
		name := match[1]
		if _, err := e.Lookup(name); err != nil {
			return err
		}
		for _, source := range e.unreadSources {
			if name != "" && strings.HasPrefix(name, source.prefix) {
				return fmt.Errorf("the value of %s is not known: %w", name, source.reason)
			}
		}
	}
	return nil
}

// expand replaces $(NAME) with the value of the variable, and $$ with $, as the kubelet does. A
// reference to a variable without a known value stays as it is.
func (e *Environment) expand(text string) string {
	return variableReference.ReplaceAllStringFunc(text, func(reference string) string {
		if reference == "$$" {
			return "$"
		}
		name := reference[2 : len(reference)-1] // This strips "$(" and ")".
		if value, known := e.values[name]; known {
			return value
		}
		return reference
	})
}
