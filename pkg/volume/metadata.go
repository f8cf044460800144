package volume

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// ClaimKeys selects annotations and labels of claims. The zero value selects none.
type ClaimKeys struct {
	Annotations, Labels Keys
}

const (
	// maxParameterBytes bounds the parameters from annotations and labels. It is the limit of the CSI specification for a
	// map.
	maxParameterBytes = 4 << 10
	// maxCopiedBytes bounds the annotations that are copied to a PersistentVolume. The API server allows 256 KiB for all
	// annotations, and would refuse the PersistentVolume only after its volume was created.
	maxCopiedBytes = 192 << 10
)

// AddClaimMetadata adds the selected annotations and labels of the claim to parameters. It returns an error with the
// outcome Failed if they are too large.
func AddClaimMetadata(parameters map[string]string, claim *corev1.PersistentVolumeClaim, keys ClaimKeys) error {
	size := 0
	add := func(prefix string, selected Keys, from map[string]string) {
		for key, value := range from {
			if selected.Has(key) && !NeverSentToDriver(key) {
				parameters[prefix+key] = value
				size += len(prefix) + len(key) + len(value)
			}
		}
	}
	add(wellknown.ParamClaimAnnotationPrefix, keys.Annotations, claim.Annotations)
	add(wellknown.ParamClaimLabelPrefix, keys.Labels, claim.Labels)
	if size > maxParameterBytes {
		return outcome.With(outcome.Failed, fmt.Errorf(
			"the PVC annotations and labels to pass to the driver total %d bytes, but the limit is %d: shorten them, or select fewer with --create-metadata-annotations and --create-metadata-labels",
			size, maxParameterBytes))
	}
	return nil
}

// CopiedToPV returns copies of the selected labels and annotations of the claim without those that NeverCopiedToPV
// excludes; nil for none. It returns an error with the outcome Failed if the annotations are too large.
func CopiedToPV(
	claim *corev1.PersistentVolumeClaim, keys ClaimKeys,
) (labels, annotations map[string]string, err error) {
	labels, _ = copySelected(keys.Labels, claim.Labels)
	annotations, size := copySelected(keys.Annotations, claim.Annotations)
	if size > maxCopiedBytes {
		return nil, nil, outcome.With(outcome.Failed, fmt.Errorf(
			"the PVC annotations to copy to the PersistentVolume total %d bytes, but the limit is %d: shorten them, or select fewer with --pv-copy-annotations",
			size, maxCopiedBytes))
	}
	return labels, annotations, nil
}

func copySelected(selected Keys, from map[string]string) (copied map[string]string, sizeBytes int) {
	for key, value := range from {
		if !selected.Has(key) || NeverCopiedToPV(key) {
			continue
		}
		if copied == nil {
			copied = map[string]string{}
		}
		copied[key] = value
		sizeBytes += len(key) + len(value)
	}
	return copied, sizeBytes
}

// NeverSentToDriver reports whether an annotation of a claim is never sent to the driver. The excluded one was set by
// pre-releases. It is removed during provisioning, and the request must not change.
func NeverSentToDriver(key string) bool { return key == wellknown.AnnProvisioningInProgress }

// NeverCopiedToPV reports whether a label or annotation is never copied from a claim to its PersistentVolume: those
// with a prefix of Kubernetes could change the deletion secret, mount options, group or topology of the volume. The
// descriptive app.kubernetes.io is allowed.
func NeverCopiedToPV(key string) bool {
	domain, _, hasPrefix := strings.Cut(strings.ToLower(key), "/")
	if !hasPrefix || domain == "app.kubernetes.io" {
		return false
	}
	return strings.HasSuffix("."+domain, ".kubernetes.io") || strings.HasSuffix("."+domain, ".k8s.io")
}

// Keys are patterns for the keys of labels or annotations. A pattern is a key, or a prefix for all its keys as in
// "example.com/*". ParseKeys validates them. Nil matches nothing.
type Keys []string

// ParseKeys returns the patterns sorted and without duplicates, nil for none. The error joins those of all invalid
// patterns.
func ParseKeys(patterns []string) (Keys, error) {
	var errs []error
	for _, pattern := range patterns {
		errs = append(errs, checkPattern(pattern))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	keys := Keys(slices.Clone(patterns))
	slices.Sort(keys)
	return slices.Compact(keys), nil
}

func checkPattern(pattern string) error {
	key := pattern
	if prefix, ok := strings.CutSuffix(pattern, "/*"); ok {
		key = prefix + "/any"
	}
	if strings.Contains(key, "*") {
		return fmt.Errorf("%q: the only wildcard is /* after a prefix, as in example.com/*", pattern)
	}
	// The prefix of an annotation may have upper-case letters.
	if problems := validation.IsQualifiedName(strings.ToLower(key)); len(problems) > 0 {
		return fmt.Errorf("%q is neither a key nor a prefix such as example.com/*: %s", pattern, strings.Join(problems, "; "))
	}
	return nil
}

// Has reports whether a pattern matches the key.
func (k Keys) Has(key string) bool {
	return slices.ContainsFunc(k, func(pattern string) bool {
		prefix, ok := strings.CutSuffix(pattern, "*")
		return pattern == key || (ok && strings.HasPrefix(key, prefix))
	})
}
