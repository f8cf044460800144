// Package causes retries a PersistentVolumeClaim early when the cause of its failure is gone. A cause
// is something that the claim waits for: the topology of a node, a snapshot, the source of a clone, a
// ReferenceGrant, a VolumeAttributesClass, or a corrected Secret. To wake a claim is to queue it for
// the provisioner. That only shortens waits, because each claim is also retried with its backoff.
//
// Each cause is polled once for all of its claims. Unlike a watch event, a poll cannot miss a
// change between a claim's failed attempt and the start of its wait. It also needs no permissions
// beyond those of the attempt.
package causes
