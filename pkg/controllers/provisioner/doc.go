// Package provisioner creates a volume and a PersistentVolume for each claim (PVC) that needs them.
// provisioning.Machine decides, and this package gathers its inputs and executes its actions.
// docs/design/operations.md has the rules and their reasons.
//
// # Terms
//
// An operation is all CreateVolume calls for one claim. An ordinary one is a single call. Others can be:
//
//   - open: a call has ended without a final answer, so a volume may exist. Any gRPC code is final
//     except Aborted, Canceled, DeadlineExceeded and Unavailable.
//   - orphaned: its claim is gone, is being deleted or is bound elsewhere, and so no longer needs the volume.
//   - unattended: another provisioner may have served its claim, so it never deletes its volume.
//
// When the controller gives up on a volume that may exist, it reports that to the administrator. A
// report says to look for the volume in the storage system, with a Warning, a logged error and metrics.
//
// Package provisioning has three names for "open", which last for different times:
//
//   - Uncertain is the state between two calls. During each repeated call, the state is Creating again.
//   - Calls.Unanswered stays true through all those calls, until the driver returns a volume. The machine
//     decides by it whether a failure ends the operation. It is kept only in memory.
//   - Progress.Open is set along with it, but is never cleared. It is stored in the Lease, for
//     the next process.
//
// "Orphaned" has five, which are one fact at different stages:
//
//   - IsOrphaned, here also called claimstate.IsBoundOrDeleted, is the test. It looks only at the claim, so
//     it is true for every healthy, bound claim too. It matters only while there is an operation.
//   - The Standing Orphaned is its result before a call or a save.
//   - Withdrawn.Orphaned is its result in the last check before a clone or restore into reused storage.
//   - Failed.Deleted is its result after a failed call. Despite its name, it includes a bound claim.
//   - Progress.OrphanedSince is when the machine first saw such a result. It is stored in the Lease, and the
//     time limits count from it.
//
// Package deleteguard calls such an operation an Orphan, and the volume that it gets an Unclaimed leftover.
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
// # The path of a failure
//
// Suppose that CreateVolume times out, and the PVC is then deleted. The driver may still create the
// volume, and only a response to CreateVolume has the handle that DeleteVolume needs. So the controller
// repeats the request without the PVC, saves a PV for the volume, and lets the deleter delete that.
//
// In the tables, "From" is the function that produces the input, and "Decided in" is the method of
// provisioning.Machine. The state says which file has that method: provisioning/step_creating.go for
// Creating, provisioning/step_open.go for Uncertain, and provisioning/step_unsaved.go for Unsaved.
//
//	   State      Input      From                            Decided in    Next state  Actions
//	1  Creating   Failed     createVolume (create.go)        callFailed    Uncertain   RecordEvent, Requeue
//	2  Uncertain  -          onClaimDeleted (watch.go)       -             Uncertain   -
//	3  Uncertain  Observed   retryCreate (retry_create.go)   observed      Uncertain   PrepareCall
//	4  Uncertain  Retried    prepareRetry (retry_create.go)  retried       Creating    RecordOperation
//	5  Creating   Recorded   admitCall (record.go)           stepCreating  Creating    CreateVolume
//	6  Creating   Failed     createVolume (create.go)        callFailed    Uncertain   RecordEvent, Requeue
//
// In row 1, the call is cut off, so the operation is open. Its Lease has had the request since before the
// call. In row 2, the PVC is deleted without delay, and the operation stays. Row 3 notes that the operation
// is orphaned, and chooses the recorded request. Row 4 reads the Secret; while that is missing, the input
// is Failed and no call is sent. Rows 3 to 6 repeat with backoff, usually until one of three endings. Each
// ending also has the action ReleaseSource, which matters only for a restore from a snapshot.
//
// Row 3 can also end the operation without a report: if an administrator has ended it in its Lease, if
// another process has taken it over (forcedEnd), or if its PV turns out to exist already.
//
// The endings depend on the settling time, after which a call is assumed to have ended in the driver. It is
// three times the call's timeout, and at most three minutes.
//
// Ending A: the driver returns the volume, in place of row 6.
//
//	   State      Input      From                            Decided in    Next state  Actions
//	7  Creating   Created    createVolume (create.go)        stepCreating  Unsaved     SavePV
//	8  Unsaved    PVExists   saveUnclaimed (cleanup.go)      saved         Saved       EndOperation
//	9  Saved      NotNeeded  forgetSaved (forget.go)         Step          none        -
//
// The PV refers to the deleted PVC, so Kubernetes releases it, and package deleter calls DeleteVolume. The
// deleter waits while the Lease has the record, but not indefinitely (operations/deletion.go). The record
// stays for the settling time after the last call that was cut off (Machine.holdUntil), because such a
// call could create the volume again. This ending has three variants:
//
//   - If the class says Retain, the PV stays, with the report "retained".
//   - If the API server doesn't accept the PV, retry_save.go retries it, and Machine.refused decides when
//     to delete or report the volume without one.
//   - A volume that doesn't fit its request gets no PV. cleanUpUnusable (cleanup.go) deletes it unless it
//     may have somebody else's data, and the call then counts as failed.
//
// Ending B: the driver returns a final error, in place of row 6.
//
//	   State      Input      From                            Decided in    Next state  Actions
//	7  Creating   Failed     createVolume (create.go)        endOrphan     none        Report, EndOperation
//
// The error counts only if its call began at least the settling time after the last call that may still
// be running, and if it is neither Unauthenticated nor PermissionDenied (Calls.settledBy). Its Secret must
// also have been read for that call, and not taken from the cache (Calls.after). Otherwise row 6 applies.
// An earlier call may have left a volume all the same, so the report is "failed".
//
// Ending C: neither happens within 24 hours of Progress.OrphanedSince, in place of row 3.
//
//	   State      Input      From                            Decided in    Next state  Actions
//	7  Uncertain  Observed   retryCreate (retry_create.go)   observed      none        Report, EndOperation
//
// The report is "expired". The PVC's namespace may be gone too, so report.go records the Warning on the
// Lease, or else on the sidecar's pod. The limit is shorter in these cases:
//
//   - If the class has changed, it is an hour, or zero if no call was cut off (Operation.expiry).
//   - If the PVC had waited for its missing class for the settling time, it is zero (Operation.expiry).
//   - If the node of a local volume is gone, it is an hour (node.go).
//   - For the oldest of more than 1,000 orphans, it is an hour, and zero beyond 10,000 (claimstate/orphans.go).
//
// A volume that may hold somebody else's data is not deleted. It is reported as "shared", unless another
// PV is known to look after that data. These are the main cases:
//
//   - If the class reuses directories or access points, or imports a volume, row 3 ends the operation without a
//     further call (endOfOrphan in retry_create.go, deleteguard/orphan.go). A repeat could overwrite existing files.
//   - If the handle is named after a parameter or the PVC, the storage may be older than the request. Row 8
//     then saves no PV, unless that would have Retain (saveUnclaimed, deleteguard/leftover.go).
//   - If another PV has the handle, row 8 saves none either.
//
// A restart loses little. The Lease has the request, the fields of the future PV, and Progress, so the 24
// hours keep counting. It has neither Secret values, nor the handle, nor Calls. Row 3 takes the passwords
// of mount options from the class again (provisioning/passwords.go). resume.go sends the input
// Recovered, which leads to Uncertain and row 3, unless row 8 has already happened. The new process assumes
// that a call is still running, so the settling time of ending B begins again. If the request needs a
// Secret that the class no longer names, or whose class is gone, no call is sent, and the operation waits
// for the class to be restored, or for ending C.
//
// A recovered operation is unattended if its Lease wasn't written for 15 minutes, or if another program has
// been the leader since (operations/classify.go). That program may have given the volume to the PVC, so row
// 8 saves the PV with Retain, and the report is "unattended". A clone or restore is reported in row 3
// instead, because a repeat could overwrite the files.
//
// Even a recent record can be outdated. So before row 3, a recovered operation whose PVC needs no volume
// asks whether its PV has existed (resume_history.go). If so, it ends without a call. If nobody can tell,
// and the PVC may have had the volume, it is unattended.
//
// If no Lease could be written, the calls are the same, but the deleter has no record to wait for. A shutdown
// makes at most one more call, and otherwise reports "unrecorded" (stop.go). A crash then loses the
// operation without a report.
//
// # When something goes wrong
//
//   - failing.go knows which claims are failing, and since when.
//   - record_probe.go holds back a first call without a record until the API server answers.
//   - retry_create.go continues an open operation.
//   - retry_save.go retries a PersistentVolume, in the order and at the rate of retry_save_queue.go.
//   - cleanup.go has every way in which this controller gets a volume deleted.
//   - report.go tells the administrator about a volume that may be left behind, and why an orphan fails.
//   - node.go handles a selected node that is full, gone, or that of another instance.
//   - resume.go takes over the operations of an earlier process, and resume_marker.go those of a pre-release.
//     resume_history.go finds out whether such an operation had already finished.
//   - stop.go finishes operations during a shutdown.
//
// # Features
//
// These fields of Controller do nothing for an ordinary claim, so skip their calls at first reading.
//
//   - sharing (internal/sharing) checks whether the volume may have somebody else's data.
//   - sources and sourceLimiter (internal/sources) handle a claim with a data source.
//   - rebinder (internal/rebinder) gives a recreated claim its earlier volume.
//   - pauses (internal/infeasible) delays a request that can't succeed without a change.
//   - causes (pkg/controllers/provisioner/internal/causes) waits for a missing object that the request needs.
//
// config.go and controller.go are the wiring, internal/claimstate holds the states, and
// peers.go answers other controllers. log.go, metrics.go and metrics_reports.go provide logs,
// traces and metrics.
//
// # What queues a claim
//
// Workers decide from the current state, so queuing a claim needlessly is harmless.
//
//   - An informer sees a change of the claim or of the StorageClass that it waits for. Or it sees
//     the PersistentVolume appear during an open operation, or disappear before the claim is bound.
//   - Its backoff or a requested delay ends.
//   - Another claim of its class succeeds, either after failing in the same way or at its first
//     call (loop/probes.go).
//   - The driver reconnects. That wakes only a few failing claims, to spare a driver that keeps crashing.
//   - Package causes finds the missing topology, data source, ReferenceGrant or
//     VolumeAttributesClass, or a changed Secret.
//   - Its operation is recovered, lost or forgotten, is ended by the deleter or the queue of unsaved
//     PersistentVolumes, or must end because too many are orphaned.
//   - The lock of its volume is released, or its data source has room for another call.
//
// # What delays a request
//
// A claim passes these stages in order; docs/reference/queues.md has their flags.
//
//  1. It waits for a worker (loop/fairqueue.go).
//  2. Work pauses while a cache is ahead of the API server, the leader lease is overdue, or the
//     driver is disconnected (gate in package app).
//  3. It waits up to a second if its selected node is one that was just given back (node.go).
//  4. A clone or restore waits for its turn at the source (internal/sources).
//  5. The call waits while the driver may still be deleting the same directory or handle
//     (internal/sharing).
//  6. It waits up to five seconds for its record (operations/store.go), whose writes are paced
//     (operations/pace.go).
//     If the record of a first call fails, it then waits for a sign of life of the API server (record_probe.go).
//  7. A clone or restore into reused storage waits until its claim is read from the API server
//     (internal/sharing).
//  8. It waits for the leader lease if that has become overdue meanwhile (driver.Config.AwaitCall).
//
// Each API request is also subject to a rate limit (cluster/clients.go) and a limit on concurrent
// writes (cluster/writelimit.go). Events give way to a burst of other requests, and all requests
// give way to a late renewal of the lease (cluster/priority.go).
//
// # Objects that keep changing
//
// A change of labels or third-party annotations doesn't withdraw an attempt (isStillWanted), and
// shortens a pause only to a minimum (internal/infeasible).
//
// Some writes are conditional, and are retried until the object stays unchanged for one round trip.
// For the selected node and a source's finalizer, that is because external-provisioner's
// permissions allow update but not patch. For a PersistentVolume, it is because a change may have
// given it another claim or reclaim policy.
package provisioner
