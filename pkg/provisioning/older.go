package provisioning

import (
	"path"
	"slices"
	"strings"
	"unicode"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// generatedDigits is how many digits suggest that a volume handle contains a generated ID.
const generatedDigits = 3

// MayBeOlder reports whether the volume with this handle may have existed before the request,
// because the driver seems to have named it after a parameter, such as a path or the PVC's name.
//
// This is an inference. Use it only to keep a volume that was never bound to a PVC, and never to
// delay the deletion of a PersistentVolume.
func MayBeOlder(request *csi.CreateVolumeRequest, handle string) bool {
	if strings.Contains(handle, request.GetName()) {
		return false
	}

	// A handle can be composed of several parameters. Blank out the words that each parameter
	// accounts for, and see whether the rest could be a generated ID.
	words := lastWords(handle)
	unexplained := slices.Clone(words)
	for key, value := range request.GetParameters() {
		if !mayNameVolume(key, value) {
			continue
		}
		phrase := lastWords(value)
		for start := range len(words) - len(phrase) + 1 {
			end := start + len(phrase)
			if slices.Equal(words[start:end], phrase) {
				clear(unexplained[start:end])
			}
		}
	}

	hasParameter := slices.Contains(unexplained, "")
	return hasParameter && countDigits(unexplained) < generatedDigits
}

// mayNameVolume reports whether a parameter could be the name of existing storage. File system
// types and numbers appear in handles for other reasons, and the PersistentVolume's name is new.
func mayNameVolume(key, value string) bool {
	isFSType := strings.EqualFold(key, wellknown.DeprecatedParamFSType)
	return !isFSType && key != wellknown.ParamPVName && strings.ContainsFunc(value, unicode.IsLetter)
}

// lastWords returns the runs of letters and digits in the last element of a path, in lowercase.
func lastWords(name string) []string {
	isSeparator := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	return strings.FieldsFunc(strings.ToLower(path.Base(name)), isSeparator)
}

func countDigits(words []string) (digits int) {
	for _, r := range strings.Join(words, "") {
		if unicode.IsDigit(r) {
			digits++
		}
	}
	return digits
}
