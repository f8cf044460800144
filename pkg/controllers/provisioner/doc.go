// Package provisioner creates a volume and a PersistentVolume for each claim (PVC) that needs them.
// provisioning.Machine decides, and this package gathers its inputs and executes its actions.
//
// An operation is all CreateVolume calls for one claim. An ordinary one is a single call. Others can be:
//
//   - open: a call has ended without a final answer. Between calls, its state is Uncertain.
//   - orphaned: its claim no longer needs the volume.
//   - unattended: another provisioner may have served its claim, so it never deletes its volume.
//
// The controller never forgets a volume that may exist without reporting it to the administrator.
//
// # The ordinary path
//
// Read these files in order. Each begins with the function that a healthy claim passes.
//
//  1. watch.go queues the claim.
//  2. sync.go decides whether it needs a volume, by the table needChecks in package provisioning.
//  3. pass.go holds the volume's lock and the worker's view of the claim meanwhile.
//  4. attempt.go plans the request and reads the Secret.
//  5. step.go runs the state machine, which calls the next three files.
//  6. record.go records the operation in a Lease, so that it survives a crash.
//  7. create.go calls CreateVolume.
//  8. save.go creates the PersistentVolume.
//  9. forget.go drops the state once the claim is bound. Its forgetClaim drops the rest when the claim is gone.
//
// # When something goes wrong
//
//   - failing.go knows which claims are failing, and since when.
//   - retry_create.go continues an open operation.
//   - retry_save.go retries a PersistentVolume, in the order and at the rate of retry_save_queue.go.
//   - cleanup.go has every way in which this controller gets a volume deleted.
//   - report.go tells the administrator about a volume that may be left behind, and why an orphan fails.
//   - node.go handles a selected node that is full, gone, or that of another instance.
//   - resume.go takes over the operations of an earlier process, and resume_marker.go those of a pre-release.
//   - stop.go finishes operations during a shutdown.
//
// # Features
//
// These fields of Controller do nothing for an ordinary claim, so skip their calls at first reading.
//
//   - sharing (internal/sharing): the volume may have somebody else's data.
//   - sources and sourceLimiter (internal/sources): the claim has a data source.
//   - rebinder (internal/rebinder): a recreated claim gets its earlier volume.
//   - pauses (internal/infeasible): the request can't succeed without a change.
//   - causes (pkg/internal/causes): an object that the request needs is missing.
//
// config.go, controller.go and store.go are the wiring, internal/claimstate holds the states, and peers.go
// answers other controllers. log.go and the metrics files observe.
//
// # What queues a claim
//
// Workers decide from the current state, so queuing a claim needlessly is harmless.
//
//   - An informer: the claim or the StorageClass that it waits for changes, or its PersistentVolume appears during an open
//     operation or disappears before the claim is bound.
//   - Package loop: its backoff or a requested delay ends, or a claim of its class succeeds, either after failing alike
//     or at its first call (loop/probes.go).
//   - The driver reconnects. That wakes only a few failing claims, to spare a driver that keeps crashing.
//   - Package causes finds the missing topology, data source, ReferenceGrant or VolumeAttributesClass, or a changed Secret.
//   - Its operation is recovered, lost or forgotten, is ended by the deleter or the queue of unsaved PersistentVolumes,
//     or must end because too many are orphaned.
//   - The lock of its volume is released, or its data source has room for another call.
//
// # What delays a request
//
// A claim passes these stages in order; docs/reference/queues.md has their flags.
//
//  1. It waits for a worker (loop/fairqueue.go).
//  2. Work pauses while a cache is ahead of the API server, the leader lease is overdue, or the driver is away (gate in
//     package app).
//  3. It waits up to a second if its selected node is one that was just given back (node.go).
//  4. A clone or restore waits for its turn at the source (internal/sources).
//  5. The call waits while the driver may still be deleting the same directory or handle (internal/sharing).
//  6. It waits up to five seconds for its record (operations/store.go), whose writes are paced (operations/pace.go).
//  7. It waits for the leader lease if that has become overdue meanwhile (driver.Config.AwaitCall).
//
// Each API request is also subject to a rate limit (cluster/clients.go) and a limit on concurrent writes
// (cluster/writelimit.go). Events yield to a burst, and all requests to a late renewal of the lease (cluster/priority.go).
//
// # Objects that keep changing
//
// Labels and other people's annotations don't withdraw an attempt (isStillWanted), and leave a minimum pause (internal/infeasible).
// Some writes are conditional, and are retried until the object stays unchanged for one round trip. For the selected node
// and a source's finalizer, that is because the rights of external-provisioner allow update but not patch. For a
// PersistentVolume, it is because a change may have given it another claim or reclaim policy.
package provisioner
