package directory

import (
	"cmp"
	"path"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// These StorageClass parameters and volume attributes name the directory in which a CSI driver keeps a
// volume's data. The drivers match them case-insensitively.
const (
	// NFS and SMB.
	keyServer   = "server"
	keySource   = "source"
	keyShare    = "share"
	keySubDir   = "subDir"
	keyOnDelete = "onDelete"

	// Azure Files and Azure Blob.
	keyShareName     = "shareName"
	keyContainerName = "containerName"
	keyAccount       = "storageAccount"

	// EFS.
	keyPattern    = "subPathPattern"
	keyUnique     = "ensureUniqueDirectory"
	keyFileSystem = "fileSystemId"
	keyBasePath   = "basePath"

	// SeaweedFS (path and parentDir) and CubeFS.
	keyPath      = "path"
	keyParentDir = "parentDir"
	keyVolName   = "volName"
	keyMasters   = "masterAddr"

	// Hand-written volumes of other drivers, such as CephFS and JuiceFS.
	keyRootPath = "rootPath"
	keySubPath  = "subPath"
)

const claimNamePlaceholder = "${pvc.metadata.name}"

// namingScheme describes how one Family of drivers names its directories.
type namingScheme struct {
	// namedBy are the parameters with which a request names a directory.
	namedBy []string

	// These are the driver's placeholders for the PVC's name, its namespace and the volume's name.
	// They are empty if the driver has none.
	claimName      string
	claimNamespace string
	volumeName     string

	// applies reports whether a request is for a driver of this family. value is the value of a
	// parameter in namedBy. If applies is nil, every request with that parameter is.
	applies func(parameters values, value string) bool
	// fromRequest returns the directory that value names. Its placeholders have been filled in.
	fromRequest func(parameters values, value string) Directory
	// fromPV returns the directory of a PersistentVolume with a CSI source.
	fromPV func(pv *corev1.PersistentVolume) Directory
}

var namingSchemes = [...]namingScheme{
	{ // NFS and SMB.
		namedBy:        []string{keySubDir},
		claimName:      claimNamePlaceholder,
		claimNamespace: "${pvc.metadata.namespace}",
		volumeName:     "${pv.metadata.name}",
		applies:        isForFileServer,
		fromRequest:    onFileServer,
		fromPV:         fileServerOfPV,
	},
	{ // Azure Files and Azure Blob.
		namedBy:        []string{keyShareName, keyContainerName},
		claimName:      claimNamePlaceholder,
		claimNamespace: "${pvc.metadata.namespace}",
		volumeName:     "${pv.metadata.name}",
		fromRequest: func(parameters values, share string) Directory {
			return knownDirectory(Azure, parameters.get(keyAccount), share)
		},
		fromPV: azureOfPV,
	},
	{ // EFS.
		namedBy:        []string{keyPattern},
		claimName:      "${.PVC.name}",
		claimNamespace: "${.PVC.namespace}",
		volumeName:     "${.PV.name}",
		fromRequest:    accessPointOfRequest,
		fromPV:         accessPointOfPV,
	},
	{ // CubeFS.
		namedBy:     []string{keyVolName},
		fromRequest: namedVolume,
		fromPV:      namedVolumeOfPV,
	},
	{ // SeaweedFS.
		// A request doesn't identify this family, because for other drivers path is only a parent.
		fromPV: filerOfPV,
	},
}

// OfPV returns the directory of a PersistentVolume.
func OfPV(pv *corev1.PersistentVolume) Directory {
	if source := pv.Spec.AzureFile; source != nil {
		return azureShare(pv, accountOfSecret(source.SecretName), source.ShareName)
	}
	if IsStaticNFS(pv) {
		return usedDirectory(StaticNFS, pv.Spec.NFS.Server, pv.Spec.NFS.Path)
	}
	if pv.Spec.CSI == nil {
		return Directory{}
	}
	for i := range namingSchemes {
		if d := namingSchemes[i].fromPV(pv); d.Path != "" {
			return d
		}
	}
	if MayBeHandWritten(pv) {
		return mountedByHand(pv.Spec.CSI)
	}
	return Directory{}
}

// mountedByHand returns what a hand-written PV mounts if no naming scheme has found its directory.
// The PV of a provisioned volume can look the same, but shares nothing, and must cost no memory.
func mountedByHand(source *corev1.CSIPersistentVolumeSource) Directory {
	attributes := values(source.VolumeAttributes)
	if mounted := cmp.Or(attributes.get(keyRootPath), attributes.get(keySubPath)); mounted != "" {
		return usedDirectory(Other, "", mounted)
	}
	account, share := shareInHandle(source.VolumeHandle)
	return usedDirectory(Azure, account, share)
}

// IsStaticNFS reports whether a PersistentVolume has an nfs source, and no provisioner has created it.
func IsStaticNFS(pv *corev1.PersistentVolume) bool {
	return pv.Spec.NFS != nil && (!NamesProvisioner(pv) || IsHandWritten(pv))
}

// OfRequest returns the directory that a CreateVolume request names, if other PVCs can get it too.
func OfRequest(parameters map[string]string) Directory {
	d, _ := findDirectory(parameters)
	return d
}

// ReusedBy returns the parameter that lets a request get the directory of another PVC, or "" if there
// is none. The parameters are those of the request or of its StorageClass.
func ReusedBy(parameters map[string]string) string {
	_, parameter := findDirectory(parameters)
	return parameter
}

// findDirectory returns the directory of a request, and the parameter that names it.
func findDirectory(parameters values) (Directory, string) {
	for i := range namingSchemes {
		scheme := &namingSchemes[i]
		for _, key := range scheme.namedBy {
			value := parameters.get(key)
			if !scheme.isReusable(parameters, value) {
				continue
			}
			if dir := scheme.fromRequest(parameters, scheme.fillIn(value, parameters)); dir.Path != "" {
				return dir, key
			}
		}
	}
	return Directory{}, ""
}

// isReusable reports whether the value of a parameter in namedBy can give two volumes one directory.
func (s *namingScheme) isReusable(parameters values, value string) bool {
	hasOwnName := s.volumeName != "" && strings.Contains(value, s.volumeName)
	if value == "" || hasOwnName { // With its own name, each volume has its own directory.
		return false
	}
	return s.applies == nil || s.applies(parameters, value)
}

// fillIn replaces the placeholders in the value of a parameter.
func (s *namingScheme) fillIn(value string, parameters values) string {
	if s.claimName == "" {
		return value
	}

	// A driver fills in only what the request carries, and takes any other placeholder literally.
	if name, carried := parameters[wellknown.ParamClaimName]; carried {
		value = strings.ReplaceAll(value, s.claimName, name)
	}
	if namespace, carried := parameters[wellknown.ParamClaimNamespace]; carried {
		value = strings.ReplaceAll(value, s.claimNamespace, namespace)
	}
	return value
}

// Annotation returns the value of wellknown.AnnDirectory for the volume of a request. It returns "" if
// the volume has no directory, or if its PersistentVolume shows that anyway.
func Annotation(parameters map[string]string) string {
	if d := OfRequest(parameters); d.Family == AccessPoint {
		return d.Host + ":/" + d.Path
	}
	return ""
}

// ReusesAccessPoint reports whether these parameters let EFS return the access point of a PVC that has
// the same name in another cluster.
func ReusesAccessPoint(parameters map[string]string) bool {
	reuses, _ := strconv.ParseBool(values(parameters).get("reuseAccessPoint"))
	return reuses
}

// ReadsAttribute reports whether OfPV reads the volume attribute with this key.
func ReadsAttribute(key string) bool {
	read := [...]string{
		keyServer, keySource, keyShare, keySubDir, keyOnDelete,
		keyShareName, keyContainerName, keyAccount, keyPath, keyVolName, keyMasters,
		keyParentDir, keyRootPath, keySubPath,
	}
	return slices.ContainsFunc(read[:], func(known string) bool { return strings.EqualFold(key, known) })
}

func azureOfPV(pv *corev1.PersistentVolume) Directory {
	attributes := values(pv.Spec.CSI.VolumeAttributes)
	share := max(attributes.get(keyShareName), attributes.get(keyContainerName)) // max picks the one that is set.
	if share == "" {
		return Directory{}
	}
	// The attribute may still have its placeholders, but the handle (group#account#share#…) names the
	// share that DeleteVolume erases.
	account, erased := shareInHandle(pv.Spec.CSI.VolumeHandle)
	switch {
	case erased == "":
		return usedDirectory(Azure, attributes.get(keyAccount), share)
	case !strings.EqualFold(share, erased) && mountsOtherShare(pv, share):
		return usedDirectory(Azure, cmp.Or(attributes.get(keyAccount), account), share)
	}
	return azureShare(pv, account, erased)
}

// mountsOtherShare reports whether a PV counts by the share in its attribute although its handle names
// another, as when people add a suffix to make the handle unique. The handle still decides if the PV may
// get a DeleteVolume call, unless the attribute is clearly the name of another volume.
func mountsOtherShare(pv *corev1.PersistentVolume, share string) bool {
	isRetained := pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
	return MayBeHandWritten(pv) && !strings.Contains(share, "${") && (isRetained || volume.UUIDAtEnd(share) != "")
}

// shareInHandle reads a handle of the form group#account#share#…. share is empty for any other form.
func shareInHandle(handle string) (account, share string) {
	_, rest, _ := strings.Cut(handle, "#")
	account, rest, _ = strings.Cut(rest, "#")
	share, _, _ = strings.Cut(rest, "#")
	return account, share
}

// azureShare returns the share that DeleteVolume for pv erases. account is empty if pv does not name it.
func azureShare(pv *corev1.PersistentVolume, account, share string) Directory {
	d := knownDirectory(Azure, account, share)
	if account == "" {
		d.Secret = deletionSecret(pv)
	}
	return d
}

// deletionSecret returns the namespace and name of the Secret for DeleteVolume, or "" if there is none.
func deletionSecret(pv *corev1.PersistentVolume) string {
	name := pv.Annotations[wellknown.AnnDeletionSecretName]
	if name == "" {
		return ""
	}
	return pv.Annotations[wellknown.AnnDeletionSecretNamespace] + "/" + name
}

// accountOfSecret returns the storage account of an in-tree Azure volume if its Secret has the usual
// name. Otherwise it returns "".
func accountOfSecret(name string) string {
	rest, hasPrefix := strings.CutPrefix(name, "azure-storage-account-")
	account, hasSuffix := strings.CutSuffix(rest, "-secret")
	if !hasPrefix || !hasSuffix {
		return ""
	}
	return account
}

func accessPointOfRequest(parameters values, pattern string) Directory {
	if !strings.EqualFold(parameters.get(keyUnique), "false") { // By default the driver appends a random suffix.
		return Directory{}
	}
	return knownDirectory(AccessPoint, parameters.get(keyFileSystem), path.Join(parameters.get(keyBasePath), pattern))
}

// accessPointOfPV reads the annotation, because no handle or attribute of EFS shows the directory.
func accessPointOfPV(pv *corev1.PersistentVolume) Directory {
	fileSystem, dirPath, _ := strings.Cut(pv.Annotations[wellknown.AnnDirectory], ":")
	return knownDirectory(AccessPoint, fileSystem, dirPath)
}

func namedVolumeOfPV(pv *corev1.PersistentVolume) Directory {
	attributes := values(pv.Spec.CSI.VolumeAttributes)
	return namedVolume(attributes, attributes.get(keyVolName))
}

func namedVolume(v values, name string) Directory {
	masters := v.get(keyMasters)
	if masters == "" {
		return Directory{}
	}
	return knownDirectory(NamedVolume, masters, name)
}

func filerOfPV(pv *corev1.PersistentVolume) Directory {
	attribute := values(pv.Spec.CSI.VolumeAttributes).get(keyPath)
	if attribute == "" {
		return belowParentDir(pv.Spec.CSI)
	}
	if normalized(attribute) == normalized(pv.Spec.CSI.VolumeHandle) {
		d := knownDirectory(Filer, "", attribute)
		d.Secret = deletionSecret(pv)
		return d
	}

	// The handle isn't the path, so a provisioned volume belongs to another kind of driver, and must
	// not cost memory here. The PV's name shows whether it was provisioned. Annotations and
	// attributes don't, because they are often copied into a hand-written PV.
	if !MayBeHandWritten(pv) {
		return Directory{}
	}
	return usedDirectory(Filer, "", attribute)
}

// belowParentDir returns the directory of an ordinary SeaweedFS volume, which is its handle. It matters
// only because it can be inside the directory of a volume with a path.
func belowParentDir(source *corev1.CSIPersistentVolumeSource) Directory {
	parent := values(source.VolumeAttributes).get(keyParentDir)
	if parent == "" || !strings.HasPrefix(source.VolumeHandle, parent) {
		return Directory{}
	}
	return usedDirectory(Filer, "", source.VolumeHandle)
}

// knownDirectory is like usedDirectory, for a directory that the driver creates and deletes.
func knownDirectory(kind Family, host, dirPath string) Directory {
	d := usedDirectory(kind, host, dirPath)
	d.Known = d.Path != ""
	return d
}

// usedDirectory returns a directory that a volume only uses, in the normalized form that is compared.
// It returns the zero value if the path is empty.
func usedDirectory(kind Family, host, dirPath string) Directory {
	if dirPath = normalized(dirPath); dirPath == "" {
		return Directory{}
	}
	return Directory{Family: kind, Host: strings.ToLower(host), Path: dirPath}
}

// normalized resolves the dots in a path, and removes the slashes at its ends.
func normalized(dirPath string) string {
	if !strings.HasPrefix(dirPath, "/") {
		dirPath = "/" + dirPath
	}
	return path.Clean(dirPath)[1:]
}

// values are parameters or volume attributes.
type values map[string]string

// get returns the value of the key, which it matches case-insensitively.
func (v values) get(key string) (value string) {
	for spelling, found := range v {
		if len(spelling) == len(key) && strings.EqualFold(spelling, key) {
			// If a key has two spellings, the choice must not depend on the order of the map.
			value = max(value, found)
		}
	}
	return value
}
