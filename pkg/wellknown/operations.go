package wellknown

// Annotations and labels of the Leases in which CreateVolume operations are recorded.
const (
	// AnnOperation is the operation in flight, as JSON. A Lease without it is free.
	AnnOperation = "provisioner.storage.kubernetes.io/operation"
	// AnnOperationStatus has what is known about the course of the operation, as JSON.
	AnnOperationStatus = "provisioner.storage.kubernetes.io/operation-status"
	// AnnForgetOperation, set to "true" by hand, ends the operation. A volume that it may have created must be deleted by hand.
	AnnForgetOperation = "provisioner.storage.kubernetes.io/forget"
	// LabelOperationsOf is the driver whose operations the Lease is for: its name or, if that is no label value, a hash.
	LabelOperationsOf = "provisioner.storage.kubernetes.io/operations-of"
	// LabelOperationsNode is a hash of the node's name, in node deployment.
	LabelOperationsNode = "provisioner.storage.kubernetes.io/operations-node"
)
