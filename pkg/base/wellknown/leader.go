package wellknown

// AnnNoTopology on the leader Lease names a holder whose driver lacks the capability
// VOLUME_ACCESSIBILITY_CONSTRAINTS. While that process is the leader, the check command relies on
// this annotation instead of querying the driver.
const AnnNoTopology = "provisioner.storage.kubernetes.io/no-topology"
