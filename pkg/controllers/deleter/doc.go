// Package deleter deletes the volume of each released PersistentVolume (PV) once, and then the PV. The
// checks in package deleteguard, called guards, decide whether a volume may be deleted. They are evaluated
// against the informer caches, against live objects, and against the caches again. The driver is called
// only if every verdict is Delete. docs/design/deletion.md has the rules and their reasons.
//
// # An ordinary deletion
//
//  1. watch.go queues a PV when it is released.
//  2. sync.go locks its volume, and leads through the following steps.
//  3. judge.go asks the guards about the cached objects.
//  4. call.go builds the request and reads its Secret.
//  5. live.go reads the PV, its PVC and its class from the API server.
//  6. delete.go evaluates the guards against those objects, and calls DeleteVolume.
//  7. remove.go deletes the PV and removes its finalizer.
//
// # Other cases
//
// You can skip each of these files until you need it:
//
//   - wait.go: a guard holds the volume, for example until it is detached or its delete delay ends.
//   - twins.go: a twin, which is another volume with the same handle or directory, has the data.
//     The PV is then removed without a call. live_twins.go reads the twins from the API server.
//   - mark.go: a recreated PVC could get the volume back, so the PV is marked before the call.
//   - shield.go: the PV was hidden from external-provisioner during its delete delay.
//   - lag.go: the cache still has the volume's PVC, or the deletion is late and the caches may be stale.
//   - stamp.go: a new PVC could get the same directory or handle, so the call is recorded on the PV.
//   - retry.go: a request or the call has failed.
//   - vanished.go: a PV without the finalizer is removed before its volume, which is then reported.
//   - stop.go: the process stops between the call and the removal of the PV.
//
// # Reused directories and handles
//
// The provisioner must not give a PVC a volume that the driver is still deleting. The calls of
// c.deletions tell it when to wait:
//
//   - Begin and End enclose a DeleteVolume call. If that gets no response, PVCs wait for its repeat.
//   - Expect says that only a lagging watch holds up the first call, and Delayed that one holds up a repeat.
//   - Inherit says that an earlier process has sent a call.
//   - Missed says that no call is coming for now.
//   - Idle also says that no earlier process can have begun to delete the volume.
//   - Forget says that the PV is gone, or no longer released.
//
// # Supporting files
//
// config.go and controller.go set up the Controller, state.go remembers how far each deletion has
// come, and metrics.go counts. Package internal/protector maintains the finalizer and the delete delay
// of PVs.
package deleter
