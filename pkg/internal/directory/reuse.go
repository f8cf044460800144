package directory

import (
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

var (
	placeholder = regexp.MustCompile(`\$\{[^}]*\}|\{\{.*?\}\}`)
	// These match spellings such as ${pvc.metadata.name}, {{ .PVCName }} and csi.storage.k8s.io/pvc/name.
	ofClaimName = regexp.MustCompile(`(?i)(pvc|claim)[._/-]?(metadata\.)?name\b`)
	ofUniqueID  = regexp.MustCompile(`(?i)(pv|volume)[._/-]?(metadata\.)?name\b|(pvc|claim)[._/-]?(metadata\.)?uid\b`)
	// olderSecretKey matches the reserved parameters that lack the reserved prefix.
	olderSecretKey = regexp.MustCompile(`^csi[A-Za-z]+SecretName(space)?$`)
)

// namingParameters are the parameters with which drivers let a StorageClass name the directory of a volume. Parameters
// that only label a volume, such as the tags of EBS, do not belong here.
var namingParameters = []struct {
	key string
	// alsoFixed is set if a value without placeholders is the directory of each volume. With the other parameters,
	// the driver then creates volumes inside that place, or leaves it alone when it deletes one.
	alsoFixed bool
	// uniqueByDefault is set if the driver appends a random suffix unless the class turns that off.
	uniqueByDefault bool
}{
	{key: keySubDir, alsoFixed: true},              // NFS, SMB
	{key: "shareName"},                             // Azure Files
	{key: "folderName"},                            // Azure Files
	{key: "containerName"},                         // Azure Blob
	{key: "pathPattern"},                           // JuiceFS
	{key: "subPathPattern", uniqueByDefault: true}, // EFS
}

// ReusedBy returns the parameter that lets a request get the directory of another claim; empty if there is none. The
// parameters are those of the request or of its StorageClass.
func ReusedBy(parameters map[string]string) string {
	for _, naming := range namingParameters {
		value := valueOf(parameters, naming.key)
		if value == "" || naming.uniqueByDefault && !turnsOffUniqueness(parameters) {
			continue
		}
		if byClaimName, unique := placeholdersIn(value); !unique && (byClaimName || naming.alsoFixed) {
			return naming.key
		}
	}
	return ""
}

// MayFollowClaimName reports whether the class has a parameter that is the same for all claims of one name. A class
// that is gone, nil, may have had one.
func MayFollowClaimName(class *storagev1.StorageClass) bool {
	if class == nil {
		return true
	}
	for key, value := range class.Parameters {
		if strings.HasPrefix(key, wellknown.ReservedPrefix) || olderSecretKey.MatchString(key) {
			continue
		}
		if byClaimName, unique := placeholdersIn(value); byClaimName && !unique {
			return true
		}
	}
	return false
}

// HiddenBehindHandle reports whether a volume may be named after its claim although its handle does not show that. The
// handles of EFS name an access point. class is nil if it is gone.
func HiddenBehindHandle(handle string, class *storagev1.StorageClass) bool {
	if class == nil {
		return strings.Contains(handle, "::fsap-")
	}
	return turnsOffUniqueness(class.Parameters)
}

// ClassOf returns the class if pv may have been made with it, else nil. A class that is younger than pv has replaced
// that one, and says nothing about the volume. Both arguments may be nil.
func ClassOf(pv *corev1.PersistentVolume, class *storagev1.StorageClass) *storagev1.StorageClass {
	if pv != nil && class != nil && pv.CreationTimestamp.Before(&class.CreationTimestamp) {
		return nil
	}
	return class
}

// placeholdersIn reports whether a value has a placeholder for the claim's name, and one that differs for each volume.
func placeholdersIn(value string) (byClaimName, unique bool) {
	found := placeholder.FindAllString(value, -1)
	return slices.ContainsFunc(found, ofClaimName.MatchString), slices.ContainsFunc(found, ofUniqueID.MatchString)
}

func turnsOffUniqueness(parameters map[string]string) bool {
	return strings.EqualFold(valueOf(parameters, "ensureUniqueDirectory"), "false")
}

// valueOf returns the parameter with that key in any case.
func valueOf(parameters map[string]string, key string) (value string) {
	for spelling, v := range parameters {
		if strings.EqualFold(spelling, key) {
			value = max(value, v)
		}
	}
	return value
}
