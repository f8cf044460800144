package wellknown

// AnnRebind on a StorageClass gives a recreated PVC its volume back: "true" unless the volume is older than
// the namespace, "always" in any case. "false" on a PVC or a PersistentVolume excludes that object.
const AnnRebind = "provisioner.storage.kubernetes.io/rebind"

// AnnRebindCopiedFor on a PersistentVolume is the UID in its claimRef when a claim's rebind "false" was copied to it. That
// copy counts only while the two are equal.
const AnnRebindCopiedFor = "provisioner.storage.kubernetes.io/rebind-copied-for"

// AnnDeletionBegun on a PersistentVolume is the UID in its claimRef when DeleteVolume was about to be called. While the
// two are equal, the volume is not given to any PVC.
const AnnDeletionBegun = "provisioner.storage.kubernetes.io/deletion-begun"
