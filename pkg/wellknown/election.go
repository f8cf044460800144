package wellknown

// Annotations of the leader lease.
const (
	// AnnReleasedAt on the leader lease is when this program last released it.
	AnnReleasedAt = "provisioner.storage.kubernetes.io/released-at"
	// AnnForeignUntil on the leader lease is when this program last took it over from another program.
	AnnForeignUntil = "provisioner.storage.kubernetes.io/foreign-until"
)
