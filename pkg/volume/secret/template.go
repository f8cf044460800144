package secret

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
)

// Names holds the values for the tokens, such as ${pvc.name}, that a StorageClass can use in the
// name and namespace of a Secret.
type Names struct {
	PVName         string
	ClaimName      string
	ClaimNamespace string
	// ClaimAnnotations is read-only. It is nil if the claim does not exist.
	ClaimAnnotations map[string]string
}

// ErrNoAnnotation means that the template of a Secret's name uses an annotation that the claim lacks.
var ErrNoAnnotation = errors.New("the PVC is missing an annotation")

const (
	tokenPVName         = "pv.name"
	tokenClaimNamespace = "pvc.namespace"
	tokenClaimName      = "pvc.name"
	annotationOpen      = "pvc.annotations['"
	annotationClose     = "']"
)

// expandNamespace resolves the template of a Secret's namespace. The template must not use the
// claim's name or annotations, because users could then choose a Secret in another namespace.
func expandNamespace(template string, names Names) (string, error) {
	namespace, err := expand(template, names.namespaceToken)
	if err != nil {
		return "", err
	}
	if problems := validation.IsDNS1123Label(namespace); len(problems) > 0 {
		return "", invalidValueError(template, namespace, "namespace", problems)
	}
	return namespace, nil
}

// expandName resolves the template of a Secret's name.
func expandName(template string, names Names) (string, error) {
	name, err := expand(template, names.nameToken)
	if unknown, ok := errors.AsType[*unknownTokensError](err); ok && unknown.onlyAnnotations() {
		return "", fmt.Errorf("%w: %w", ErrNoAnnotation, err)
	}
	if err != nil {
		return "", err
	}
	if problems := validation.IsDNS1123Subdomain(name); len(problems) > 0 {
		return "", invalidValueError(template, name, "secret name", problems)
	}
	return name, nil
}

// namespaceToken returns the value of a token that is allowed in a Secret's namespace.
func (n Names) namespaceToken(token string) (string, bool) {
	switch token {
	case tokenPVName:
		return n.PVName, true
	case tokenClaimNamespace:
		return n.ClaimNamespace, true
	}
	return "", false
}

// nameToken returns the value of a token that is allowed in a Secret's name.
func (n Names) nameToken(token string) (string, bool) {
	if token == tokenClaimName {
		return n.ClaimName, true
	}
	if key, ok := annotationKey(token); ok {
		value, found := n.ClaimAnnotations[key]
		return value, found
	}
	return n.namespaceToken(token)
}

// annotationKey returns KEY if the token has the form pvc.annotations['KEY'].
func annotationKey(token string) (string, bool) {
	if key, ok := strings.CutPrefix(token, annotationOpen); ok {
		return strings.CutSuffix(key, annotationClose)
	}
	return "", false
}

// unknownTokensError lists the tokens of a template that have no value.
type unknownTokensError struct {
	template string
	tokens   []string
}

func (e *unknownTokensError) Error() string {
	return fmt.Sprintf("template %q has invalid tokens: %q", e.template, e.tokens)
}

// onlyAnnotations reports whether all unknown tokens are annotations, which the claim may get later.
func (e *unknownTokensError) onlyAnnotations() bool {
	return !slices.ContainsFunc(e.tokens, func(token string) bool {
		_, isAnnotation := annotationKey(token)
		return !isAnnotation
	})
}

// expand replaces each ${token} and $token in the template with the value that lookup returns.
// Tokens within those values are not expanded. If tokens are unknown, the error lists all of them.
func expand(template string, lookup func(token string) (string, bool)) (string, error) {
	if hasUnclosedToken(template) {
		return "", fmt.Errorf("template %q has a ${ without a closing }", template)
	}

	var unknown []string
	resolved := os.Expand(template, func(token string) string {
		value, ok := lookup(token)
		if !ok && !slices.Contains(unknown, token) {
			unknown = append(unknown, token)
		}
		return value
	})
	if len(unknown) > 0 {
		return "", &unknownTokensError{template: template, tokens: unknown}
	}
	return resolved, nil
}

// hasUnclosedToken reports whether the template contains a "${" without "}", which os.Expand would
// silently remove. An empty "${}" is accepted and expands to nothing, because StorageClasses that
// contain it work with external-provisioner.
func hasUnclosedToken(template string) bool {
	for i := 0; i < len(template)-1; i++ {
		if template[i] != '$' {
			continue
		}
		switch template[i+1] {
		case '$': // os.Expand treats "$$" as one token.
			i++
		case '{':
			tokenLength := strings.IndexByte(template[i+2:], '}')
			if tokenLength < 0 {
				return true
			}
			i += 2 + tokenLength // Move to the closing brace.
		}
	}
	return false
}

func invalidValueError(template, resolved, fieldName string, problems []string) error {
	if resolved == template {
		return fmt.Errorf("%q is not a valid %s: %s", template, fieldName, strings.Join(problems, ", "))
	}
	return fmt.Errorf("template %q resolves to %q, which is not a valid %s: %s",
		template, resolved, fieldName, strings.Join(problems, ", "))
}
