// Package operations records each CreateVolume operation in a Lease in the driver's namespace, so that a later process
// can finish it. It does not call the driver, and it fails open: if Leases cannot be written, operations go on without.
//
// A Store has an entry for the operation of each claim, and a slot for each Lease. Its callers say
// what the Leases should contain (store.go). Each slot knows which request gets its Lease there
// (slot.go), and the Store sends it (request.go, run.go) when its turn has come (pace.go). A process
// with many records renews them less often (renewal.go). The records of other processes are found
// and adopted in discover.go, rarely if RBAC refuses that (denied.go).
// deletion.go holds back the deletion of a volume that still has a record.
//
// Sweeper deletes the Leases of nodes that no longer exist.
package operations
