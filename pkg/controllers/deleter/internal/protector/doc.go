// Package protector prepares PVs for their deletion. It maintains their finalizer, annotates them
// with the delete delay of their class, and tells the deleter which delay applies. It never calls
// the driver, and never deletes a PV.
//
// # The ordinary path
//
//  1. watch.go queues a PV for the events that the deleter passes on.
//  2. sync.go decides what the PV lacks.
//  3. finalizer.go writes that in one request.
//
// protector.go sets up the Protector and its queue, and state.go has what it remembers about each PV.
//
// # The delete delay
//
//   - annotations.go decides which annotations a PV gets, and history.go has the earlier delays of
//     each class for that.
//   - delay.go says which delay applies, and from when it counts.
//   - shield.go hides a waiting PV from external-provisioner.
//   - announce.go tells the user when a delay ends, or that it is lost.
//   - backlog.go warns when too many volumes are waiting.
//
// The tests are in package deleter, because most of them check when a volume is deleted.
package protector
