package wellknown

// AnnNoTopology on the leader Lease names a holder whose driver lacks VOLUME_ACCESSIBILITY_CONSTRAINTS. While that process
// leads, check uses it instead of querying the driver.
const AnnNoTopology = "provisioner.storage.kubernetes.io/no-topology"
