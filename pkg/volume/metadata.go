package volume

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// ClaimKeys selects the annotations and labels of a PersistentVolumeClaim that are passed to the
// driver or copied to the PersistentVolume. The zero value selects none.
type ClaimKeys struct {
	Annotations Keys
	Labels      Keys
}

const (
	// maxParameterBytes limits the total size of the parameters that come from annotations and
	// labels. It is the CSI specification's limit for a map.
	maxParameterBytes = 4 << 10
	// maxCopiedBytes limits the annotations that are copied to a PersistentVolume (PV). The API
	// server allows 256 KiB for all annotations, and would refuse the PV only after its volume was
	// created.
	maxCopiedBytes = 192 << 10
)

// AddClaimMetadata adds the selected annotations and labels of the claim to the parameters of a
// CreateVolume request. If they are too large, the error is classified as outcome.Failed.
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

// CopiedToPV returns copies of the selected labels and annotations of the claim, except those that
// NeverCopiedToPV excludes. A map that would be empty is nil. If the annotations are too large, it
// returns an error that is classified as outcome.Failed.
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

// NeverSentToDriver reports whether an annotation of a claim is withheld from the driver even if it
// is selected. That applies to one obsolete annotation, which pre-releases of the sidecar set. The
// sidecar removes this annotation during provisioning, so passing it on would change the request
// between retries.
func NeverSentToDriver(key string) bool { return key == wellknown.AnnProvisioningInProgress }

// NeverCopiedToPV reports whether a label or annotation is never copied from a claim to its PV. That
// applies to keys with a Kubernetes prefix, which could change the deletion Secret, mount options,
// group or topology of the volume. The prefix app.kubernetes.io is only descriptive, and is allowed.
func NeverCopiedToPV(key string) bool {
	domain, _, hasPrefix := strings.Cut(strings.ToLower(key), "/")
	if !hasPrefix || domain == "app.kubernetes.io" {
		return false
	}
	return strings.HasSuffix("."+domain, ".kubernetes.io") || strings.HasSuffix("."+domain, ".k8s.io")
}

// Keys is a list of patterns for label or annotation keys, as ParseKeys returns it. A pattern is a
// whole key, or has the form "example.com/*" for all keys with that prefix. Nil matches nothing.
type Keys []string

// ParseKeys validates the patterns, and returns them sorted and without duplicates. It returns nil
// for nil. The error lists all invalid patterns.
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
	// To validate a prefix, replace its wildcard with an arbitrary name.
	key := pattern
	if prefix, ok := strings.CutSuffix(pattern, "/*"); ok {
		key = prefix + "/any"
	}

	if strings.Contains(key, "*") {
		return fmt.Errorf("%q: the only wildcard is /* after a prefix, as in example.com/*", pattern)
	}
	// The prefix of an annotation may have uppercase letters, which IsLabelKey would reject.
	if problems := content.IsLabelKey(strings.ToLower(key)); len(problems) > 0 {
		return fmt.Errorf("%q is neither a key nor a prefix such as example.com/*: %s",
			pattern, strings.Join(problems, "; "))
	}
	return nil
}

// Has reports whether a pattern matches the key.
func (k Keys) Has(key string) bool {
	return slices.ContainsFunc(k, func(pattern string) bool {
		prefix, isWildcard := strings.CutSuffix(pattern, "*")
		return pattern == key || (isWildcard && strings.HasPrefix(key, prefix))
	})
}
