package wellknown

// AnnNoTopology on a leader lease is the identity of a holder whose driver lacks VOLUME_ACCESSIBILITY_CONSTRAINTS. It is
// for the command check, which cannot ask the driver from outside the pod. It counts only while that process leads.
const AnnNoTopology = "provisioner.storage.kubernetes.io/no-topology"
