package wellknown

// AnnUndeleted on a PV lets a later run of undelete finish a rescue. It records the PVC's old and new name, how long the
// data was safe, and the state of a restart, as JSON. The sidecar doesn't read it.
const AnnUndeleted = "provisioner.storage.kubernetes.io/undeleted"

// AnnFirstCreated on a PV is the creation time, in RFC 3339, of the PV that it replaces. undelete writes it when it recreates
// a Terminating PV. The sidecar doesn't read it.
const AnnFirstCreated = "provisioner.storage.kubernetes.io/first-created"
