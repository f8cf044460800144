// Package causes wakes a claim when the object that it waits for is ready: the topology of a node, a snapshot, the
// source of a clone, a ReferenceGrant, a VolumeAttributesClass, or a corrected Secret. It only shortens waits: each
// claim is also retried with its backoff.
//
// A cause is polled once for all its claims. Unlike an event, a poll cannot miss a change between the attempt of a
// claim and the start of its wait, and it needs no right that the attempt does not need.
package causes
