package hint

// The plugin recognizes the sidecar's events by these phrases, so both use the same constants. Their
// words must stay, because the plugin also reads the events of earlier releases.

// These phrases lead the plugin to a part of a message.
const (
	// CachesLag begins each event about a deletion that waits for the sidecar's caches.
	CachesLag = "the deletion waits until the sidecar"
	// RaiseTimeout precedes the flag in the error of a call that has timed out.
	RaiseTimeout = "if the driver needs longer, raise "
	// MightNotBeScheduled precedes the cause in the event CapacityUnknown.
	MightNotBeScheduled = "might not be scheduled: "
	// WithoutSecret precedes NAMESPACE/NAME in the error of a DeleteVolume call that lacked its Secret.
	WithoutSecret = "the call was made without secret "
	// ExplainPV precedes the name of the PersistentVolume in the event WaitForDeletion.
	ExplainPV = "explain pv/"
)

// These phrases begin errors, as they do in external-provisioner, and say nothing about the cause.
const (
	// TopologyError begins an error about the topology of a request.
	TopologyError = "error generating accessibility requirements: "
	// SourceError begins an error about a data source.
	SourceError = "error getting handle for DataSource"
)

// These phrases show that a retry alone can't cure a failure.
const (
	// NotGranted is about a data source in another namespace.
	NotGranted = "by any ReferenceGrant"
	// LacksCapability is about the driver.
	LacksCapability = "lacks the capability"
	// SelectorUnsupported is about a PVC with a selector.
	SelectorUnsupported = "claim selector is not supported"

	// SourceNotFound and the following phrases count only after SourceError.
	SourceNotFound = "not found"
	// SourceDeleted is about a Terminating source.
	SourceDeleted = "being deleted"
	// SourceHandledBy is about the source of another driver.
	SourceHandledBy = "handled by"
	// SourceVolumeMode is about a clone with another volume mode.
	SourceVolumeMode = "volume mode"
	// SourceModeModified is about a restore with another volume mode.
	SourceModeModified = "modifies the mode"
)
