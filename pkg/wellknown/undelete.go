package wellknown

// AnnUndeleted on a PersistentVolume is what the command undelete needs to give the same result when it is run again, as
// JSON: the earlier name of the claim, the new one, and until when the data was safe. The sidecar does not read it.
const AnnUndeleted = "provisioner.storage.kubernetes.io/undeleted"
