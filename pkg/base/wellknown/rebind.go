package wellknown

// AnnRebind on a StorageClass lets a recreated PVC get its earlier volume back. Use "always" to
// include volumes that are older than the PVC's namespace, or "true" to exclude them. Set "false"
// on a PVC or a PV to opt it out.
const AnnRebind = "provisioner.storage.kubernetes.io/rebind"

// AnnRebindCopiedFor on a PV is the UID of the PVC from which the value "false" of AnnRebind was
// copied. The copy applies only while claimRef has this UID.
const AnnRebindCopiedFor = "provisioner.storage.kubernetes.io/rebind-copied-for"

// AnnDeletionBegun on a PV is the UID in its claimRef, recorded before DeleteVolume is called.
// While claimRef has this UID, the data may be gone, so no PVC gets the volume back.
const AnnDeletionBegun = "provisioner.storage.kubernetes.io/deletion-begun"

// AnnDeletionSent on a PV is the time of its last DeleteVolume call, in RFC 3339. The driver may still
// be working on that call after a restart, so a new PVC that would get the same data waits.
const AnnDeletionSent = "provisioner.storage.kubernetes.io/deletion-sent"
