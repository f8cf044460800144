package wellknown

// AnnUndeleted on a PV lets a later run of undelete finish a rescue. It records the PVC's old and new name, how long the
// data was safe, and the state of a restart, as JSON. The sidecar doesn't read it.
const AnnUndeleted = "provisioner.storage.kubernetes.io/undeleted"
