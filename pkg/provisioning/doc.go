// Package provisioning decides how volumes are created for PersistentVolumeClaims ("claims"), and
// how they are deleted with their PersistentVolumes. It does no I/O and never changes the objects
// that it gets. The controllers carry out its decisions, and "csi-provisioner explain" shows them.
//
// Before the first CreateVolume call:
//
//   - need.go decides whether a claim needs a volume.
//   - plan.go builds the CreateVolume request, with the steps in checks.go, names.go and place.go.
//
// An operation consists of all CreateVolume calls for one claim. A state machine follows it from
// the first call to the saved PersistentVolume:
//
//   - state.go and input.go declare its states, inputs and actions.
//   - step.go begins an operation, step_creating.go handles the result of a call, and step_unsaved.go
//     the result of saving the PersistentVolume.
//   - step_open.go continues an open operation, which is one whose volume may exist although its
//     calls have failed. It relies on calls.go, replan.go, rejected.go, outdated.go and passwords.go.
//
// controllers/provisioner/doc.go defines the terms, and traces a call that times out through these
// files. docs/design/operations.md has the rules and their reasons.
//
// The volume that the driver has returned:
//
//   - pv.go builds its PersistentVolume, and saving.go and existing.go compare that with existing ones.
//   - shared.go, older.go and reuse.go tell whether it may have somebody else's data.
//
// deletion.go builds the DeleteVolume request, and delay.go determines the delete delay. Package
// deleteguard decides whether a volume may be deleted. settings.go has the options, and events.go,
// report.go and reason.go have what users are told.
//
// intree.go decides whether an in-tree volume belongs to another node,
// and notice.go formats and parses the messages that the kubectl plugin must recognize.
package provisioning
