package wellknown

// AnnRebind on a StorageClass gives a recreated PVC its volume back: "true" unless the volume is older than
// the namespace, "always" in any case. "false" on a PVC or a PV excludes that object.
const AnnRebind = "provisioner.storage.kubernetes.io/rebind"

// AnnRebindCopiedFor on a PV marks rebind "false" as copied from a PVC. The copy applies only while claimRef has this UID.
const AnnRebindCopiedFor = "provisioner.storage.kubernetes.io/rebind-copied-for"

// AnnDeletionBegun on a PV is set before DeleteVolume. While claimRef has this UID, no PVC gets the volume.
const AnnDeletionBegun = "provisioner.storage.kubernetes.io/deletion-begun"
