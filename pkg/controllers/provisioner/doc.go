// Package provisioner creates a volume and a PersistentVolume for each claim that needs them. Its input are events of
// claims; it calls CreateVolume, creates PersistentVolumes and records events. provisioning.Machine decides what
// follows from an input; this package gathers the inputs and executes the actions. It never drops the state of a volume
// that may exist without a report, and one worker at a time handles the volume of a claim.
//
// sync.go makes the first attempt for a claim, and open.go continues an operation that had no final answer. Both hand
// over to step.go, whose actions are in record.go, create.go and save.go.
//
// # What queues a claim
//
// Workers decide from the current state, so queuing a claim needlessly is harmless.
//
//   - An informer: the claim or the StorageClass that it waits for changes, or its PersistentVolume appears during an open
//     operation or disappears before the claim is bound.
//   - Package loop: its backoff or a requested delay ends, or a claim of its class that had failed alike succeeds.
//   - The driver reconnects. That wakes only a few failing claims, to spare a driver that keeps crashing.
//   - Package causes finds the missing topology, data source, ReferenceGrant or VolumeAttributesClass.
//   - Its operation is recovered, lost or forgotten, is ended by the deleter or the queue of unsaved PersistentVolumes,
//     or must end because too many are orphaned.
//   - The lock of its volume is released, or its data source has room for another copy.
//
// # What delays a request
//
// A claim passes these stages in order; docs/reference/queues.md has their flags.
//
//  1. It waits for a worker (loop/fairqueue.go).
//  2. Work pauses while a cache is ahead of the API server, the leader lease is overdue, or the driver is away (gate in
//     package app).
//  3. It waits up to a second if its selected node is one that was just given back (givenback.go).
//  4. A copy waits for its turn at the source (limiter.go).
//  5. The call waits while the driver may still be deleting the same directory (directories.go).
//  6. It waits up to five seconds for its record (operations/store.go), whose writes are paced (operations/pace.go).
//  7. It waits for the leader lease if that has become overdue meanwhile (driver.Config.AwaitCall).
//
// Each API request is also subject to a rate limit (cluster/clients.go) and a limit on concurrent writes
// (cluster/writelimit.go). Events yield to a burst, and all requests to a late renewal of the lease (cluster/priority.go).
//
// # Objects that keep changing
//
// Labels and other people's annotations don't withdraw an attempt (isStillWanted), and leave a minimum pause (stillBlocked).
// Some writes are conditional, and are retried until the object stays unchanged for one round trip. For the selected node
// and a source's finalizer, that is because the rights of external-provisioner allow update but not patch. For a
// PersistentVolume, it is because a change may have given it another claim or reclaim policy.
package provisioner
