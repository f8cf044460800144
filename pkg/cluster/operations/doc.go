// Package operations records each CreateVolume operation in a Lease in the driver's namespace, so
// that a later process can finish it after a crash. An operation consists of all CreateVolume calls
// for one claim, until its PersistentVolume exists. The package doesn't call the driver, and it
// fails open: if Leases can't be written, operations continue without them.
//
// A record is an operation as it is stored in a Lease. A Store has an entry for the operation of
// each claim, and a slot for each Lease. Leases are reused, so a slot holds one record after
// another. docs/design/operations.md has the rules and their reasons.
//
// # The ordinary path
//
//  1. store.go has the methods with which callers say what the Leases should contain.
//  2. slot.go determines which API request a Lease needs next.
//  3. run.go schedules that request, and pace.go limits how many requests run at once.
//  4. request.go sends it, and handles the response.
//  5. renewal.go decides when a record is renewed, which is less often if there are many.
//
// deletion.go delays the deletion of a volume that still has a record.
//
// # What a Lease contains
//
//   - operation.go declares the Operation, and converts it from and to a plan.
//   - codec.go is its JSON format, and encoding.go avoids encoding an unchanged operation again.
//   - content.go writes and reads the annotations, including the status.
//   - versions.go adds the versions of the caches to each write, and cleanup.go a running DeleteVolume.
//   - names.go has the names and labels of the Leases.
//
// # The records of other processes
//
//   - discover.go searches for them and adopts them, and classify.go decides which to take over.
//   - list.go and records.go read them. The kubectl plugin uses that code too.
//   - sweep.go deletes the Leases of nodes that no longer exist.
//
// # When Leases can't be used
//
//   - outage.go tracks failed requests, and decides when to stop waiting for a record.
//   - denied.go slows down the searches while RBAC denies them.
//
// metrics.go counts the operations.
package operations
