// Package operations records each CreateVolume operation in flight in a Lease in the driver's namespace, so that a later process can finish
// it. It does not call the driver.
//
// Callers use Store (store.go, end.go, run.go). It sends the requests (request.go, rights.go) and searches for the Leases of earlier
// processes (find.go, discover.go). The other files are pure:
//   - tracker keeps the operation of each claim (status.go, tracker.go, response.go),
//   - slots and slot keep the state of the Leases (slots.go, slot.go),
//   - classify.go decides whether the operation of another process may be taken over,
//   - names.go, operation.go, plan.go, codec.go and requestjson.go define the content of the Leases.
//
// Sweeper deletes the Leases of nodes that no longer exist.
package operations
