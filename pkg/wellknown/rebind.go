package wellknown

// AnnRebind on a StorageClass lets a recreated PVC get its earlier volume back. With "true", that
// excludes a volume that is older than the PVC's namespace. With "always", it doesn't. The value
// "false" on a PVC or a PV excludes that object.
const AnnRebind = "provisioner.storage.kubernetes.io/rebind"

// AnnRebindCopiedFor on a PV is the UID of the PVC from which the value "false" of AnnRebind was
// copied. The copy applies only while claimRef has this UID.
const AnnRebindCopiedFor = "provisioner.storage.kubernetes.io/rebind-copied-for"

// AnnDeletionBegun on a PV records the UID in its claimRef before DeleteVolume is called. While
// claimRef has this UID, no recreated PVC gets the volume back.
const AnnDeletionBegun = "provisioner.storage.kubernetes.io/deletion-begun"
