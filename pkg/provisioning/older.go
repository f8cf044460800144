package provisioning

import (
	"path"
	"slices"
	"strings"
	"unicode"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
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
		// The volume is named after this request, so it is taken to be new.
		return false
	}

	// A handle can be composed of several parameters. Replace each word that comes from a parameter
	// with "". The remaining words are unexplained, and could be an ID that the driver has generated.
	handleWords := wordsOfBase(handle)
	unexplained := slices.Clone(handleWords)
	for key, value := range request.GetParameters() {
		if !mayNameVolume(key, value) {
			continue
		}
		valueWords := wordsOfBase(value)
		for start := range len(handleWords) - len(valueWords) + 1 {
			end := start + len(valueWords)
			if slices.Equal(handleWords[start:end], valueWords) {
				clear(unexplained[start:end])
			}
		}
	}

	matchesParameter := slices.Contains(unexplained, "")
	return matchesParameter && countDigits(unexplained) < generatedDigits
}

// mayNameVolume reports whether a parameter could be the name of existing storage. File system types
// and numbers don't count, because handles contain them for other reasons. Nor does the name of the
// PersistentVolume, because it is new.
func mayNameVolume(key, value string) bool {
	isFSType := strings.EqualFold(key, wellknown.DeprecatedParamFSType)
	return !isFSType && key != wellknown.ParamPVName && strings.ContainsFunc(value, unicode.IsLetter)
}

// wordsOfBase returns the runs of letters and digits in the last element of a path, in lowercase.
func wordsOfBase(name string) []string {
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
