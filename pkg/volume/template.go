package volume

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
)

const (
	placeholderNamespace = "${pvc.namespace}"
	placeholderName      = "${pvc.name}"
	// minTemplatedLength leaves room for one character of the template, a dash and the UID.
	minTemplatedLength = uidLength + 2
)

// NameTemplate derives the name of a volume from the namespace and name of its claim. The zero
// value means that there is no template.
type NameTemplate struct {
	// Text is the value of --volume-name-template.
	Text string
	// MaxLength is the value of --volume-name-max-length.
	MaxLength int
}

// Check returns an error if the template cannot name volumes. uuidLength is the value of
// --volume-name-uuid-length, and must be -1, which stands for the whole UID.
func (t NameTemplate) Check(uuidLength int) error {
	// With an arbitrary namespace and name filled in, only unknown placeholders remain.
	example := t.expand("a", "a")
	switch {
	case strings.ContainsAny(example, "${}"):
		return fmt.Errorf(
			"--volume-name-template=%q has an unknown placeholder: the supported placeholders are %s and %s",
			t.Text, placeholderNamespace, placeholderName)
	case toDNSSubdomain(example, len(example)) == "":
		return fmt.Errorf("--volume-name-template=%q has no letter, digit or placeholder", t.Text)
	case uuidLength != -1:
		return fmt.Errorf(
			"--volume-name-template needs the full UID, so it cannot be combined with --volume-name-uuid-length=%d. "+
				"A driver whose manifests set that flag might truncate names, and would then give two PVCs the same volume: "+
				"remove the template, or remove the flag only if the driver does not truncate names",
			uuidLength)
	case t.MaxLength < minTemplatedLength || t.MaxLength > validation.DNS1123SubdomainMaxLength:
		return fmt.Errorf(
			"--volume-name-max-length must be %d to %d, but is %d: the UID at the end of each name takes %d characters",
			minTemplatedLength, validation.DNS1123SubdomainMaxLength, t.MaxLength, uidLength)
	}
	return nil
}

// Name returns the name of the claim's volume and PersistentVolume. It consists of the expanded
// template, a dash, and the whole UID. The expanded template is made valid and shortened to fit. Check
// must have accepted the template. An empty UID causes an error that is classified as outcome.Failed.
func (t NameTemplate) Name(claim *corev1.PersistentVolumeClaim) (string, error) {
	prefix := toDNSSubdomain(t.expand(claim.Namespace, claim.Name), t.MaxLength-len("-")-len(claim.UID))
	return Name(prefix, -1, claim.UID) // -1 selects the whole UID.
}

func (t NameTemplate) expand(namespace, name string) string {
	return strings.ReplaceAll(strings.ReplaceAll(t.Text, placeholderNamespace, namespace), placeholderName, name)
}

// toDNSSubdomain turns text into a DNS subdomain of at most limit characters. It converts text to
// lowercase, and replaces invalid characters with dashes. It returns "" if text has no letter or digit.
func toDNSSubdomain(text string, limit int) string {
	name := []byte(strings.Trim(strings.Map(func(r rune) rune {
		if isAlphanumeric(r) || r == '.' {
			return r
		}
		return '-'
	}, strings.ToLower(text)), "-."))

	// A dot is valid only between letters or digits. After the trimming, each dot has two neighbors.
	for i, c := range name {
		if c == '.' && (!isAlphanumeric(rune(name[i-1])) || !isAlphanumeric(rune(name[i+1]))) {
			name[i] = '-'
		}
	}

	// Shortening the name can leave a dash or a dot at its end.
	return strings.TrimRight(string(name[:max(0, min(limit, len(name)))]), "-.")
}

func isAlphanumeric(r rune) bool { return 'a' <= r && r <= 'z' || '0' <= r && r <= '9' }
