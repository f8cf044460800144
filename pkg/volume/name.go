package volume

import (
	"errors"
	"fmt"
	"strings"
	"uuid"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
)

const (
	// uidLength is the length of a Kubernetes UID, including its dashes.
	uidLength = 36
	// uidDigits is the number of hexadecimal digits in a UID.
	uidDigits = 32
)

// CheckNaming returns an error if the values of --volume-name-prefix and --volume-name-uuid-length
// would produce invalid PersistentVolume names. A uuidLength of -1 stands for the whole UID.
func CheckNaming(prefix string, uuidLength int) error {
	if prefix == "" {
		return errors.New("--volume-name-prefix must not be empty")
	}
	if uuidLength == 0 || uuidLength < -1 {
		return fmt.Errorf("--volume-name-uuid-length must be -1 or 1 to 32, but is %d", uuidLength)
	}

	// Validate a sample name that is as long as the real names.
	length := min(uuidLength, uidDigits)
	if uuidLength == -1 {
		length = uidLength
	}
	if problems := validation.IsDNS1123Subdomain(prefix + "-" + strings.Repeat("0", length)); len(problems) > 0 {
		return fmt.Errorf("--volume-name-prefix=%q produces invalid PersistentVolume names: %s",
			prefix, strings.Join(problems, "; "))
	}
	return nil
}

// Name returns the name of the volume and of the PersistentVolume for the claim with this UID: the
// prefix, a dash, and the first uuidLength digits of the UID, or the unchanged UID if uuidLength is
// -1. CheckNaming must have accepted prefix and uuidLength. An empty UID causes an error that is
// classified as outcome.Failed.
func Name(prefix string, uuidLength int, uid types.UID) (string, error) {
	if uid == "" {
		return "", outcome.With(outcome.Failed, errors.New("cannot name the volume: missing UID in the PVC"))
	}
	if uuidLength == -1 {
		return prefix + "-" + string(uid), nil
	}
	digits := strings.ReplaceAll(string(uid), "-", "")
	return prefix + "-" + digits[:min(uuidLength, len(digits))], nil
}

// NamedAfter reports whether name ends with a dash and the UID, or with a dash and the first digits
// of the UID. That is how the volume of a claim is named, whatever the --volume-name-* flags are.
// Fewer than 8 digits could match by chance, and do not count.
func NamedAfter(name string, uid types.UID) bool {
	const minDigits = 8
	if uid == "" {
		return false
	}
	if prefix, found := strings.CutSuffix(name, string(uid)); found {
		return strings.HasSuffix(prefix, "-")
	}

	prefix, digits, found := strings.CutLast(name, "-")
	return found && prefix != "" && len(digits) >= minDigits &&
		strings.HasPrefix(strings.ReplaceAll(string(uid), "-", ""), digits)
}

// UIDIn returns the whole UID that follows a dash at the end of a volume's name, or "" if there is none.
func UIDIn(name string) types.UID {
	if uid := UUIDAtEnd(name); strings.HasSuffix(name, "-"+uid) {
		return types.UID(uid)
	}
	return ""
}

// UUIDAtEnd returns the UUID that ends a text, or "" if there is none.
func UUIDAtEnd(text string) string {
	if len(text) < uidLength {
		return ""
	}
	id := text[len(text)-uidLength:]
	if _, err := uuid.Parse(id); err != nil {
		return ""
	}
	return id
}
