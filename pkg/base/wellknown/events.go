package wellknown

// These are the reasons of the sidecar's events. docs/reference/events.md explains them.
const (
	EventCapacityUnknown       = "CapacityUnknown"
	EventDeleteDelayLost       = "DeleteDelayLost"
	EventDriverNotConnected    = "DriverNotConnected"
	EventEarlierVolumeKept     = "EarlierVolumeKept"
	EventInvalidSetting        = "InvalidSetting"
	EventNodeGone              = "NodeGone"
	EventNodeWithoutDriver     = "NodeWithoutDriver"
	EventOperationForgotten    = "OperationForgotten"
	EventOperationNotRecorded  = "OperationNotRecorded"
	EventOperationNotReplayed  = "OperationNotReplayed"
	EventProvisioning          = "Provisioning"
	EventProvisioningFailed    = "ProvisioningFailed"
	EventProvisioningSucceeded = "ProvisioningSucceeded"
	EventTooManyDelayedVolumes = "TooManyDelayedVolumes"
	EventVolumeDelete          = "VolumeDelete"
	EventVolumeFailedDelete    = "VolumeFailedDelete"
	EventVolumeKept            = "VolumeKept"
	EventVolumeNotRebound      = "VolumeNotRebound"
	EventVolumeRebound         = "VolumeRebound"
	EventVolumeUnreachable     = "VolumeUnreachable"
	EventWaitForDeletion       = "WaitForDeletion"
	EventWaitForEarlierVolume  = "WaitForEarlierVolume"
	EventWaitForSourceNode     = "WaitForSourceNode"
)
