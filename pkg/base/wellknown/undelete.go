package wellknown

// AnnUndeleted on a PV lets a later run of the undelete command finish restoring a deleted PVC. It
// records, as JSON, the PVC's old and new name, how long the data was safe, and the progress of
// --restart. The sidecar doesn't read it.
const AnnUndeleted = "provisioner.storage.kubernetes.io/undeleted"

// AnnFirstCreated on a PV is the creation time, in RFC 3339, of the PV that it replaces. The
// undelete command writes it when it recreates a Terminating PV. The sidecar doesn't read it.
const AnnFirstCreated = "provisioner.storage.kubernetes.io/first-created"
