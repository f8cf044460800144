// Package explain reports what the controllers would do now for a claim (PVC) or a
// PersistentVolume, and why. It implements the command explain. It runs the checks of the
// controllers and writes nothing. Reading and deciding alternate, because nodes, events and other
// objects are listed only when a decision needs them.
//
// The code uses these terms:
//
//   - check: one condition for calling the driver, such as "the PVC is not bound".
//   - answer: what a running controller would do for the object.
//   - status: whether the object makes progress. It also considers failures, and whether a sidecar
//     is running at all.
//   - wait: why the object is waiting, as package waits decides for the command status too.
//   - operation: all CreateVolume calls for one claim. Its record is stored in a Lease.
//
// The Explainer's methods named explain... run the checks of the controllers. Those named
// observe... add what the controllers don't check, and those named note... add sentences for the
// user.
//
// # The ordinary path
//
// Read these files in order to follow the command for a Pending PVC.
//
//  1. command.go declares the flags, and args.go parses the name of the object.
//  2. invocation.go connects to the cluster, and runs the steps below.
//  3. finddriver.go identifies the CSI driver of the object.
//  4. findsidecar.go finds that driver's sidecar and its arguments.
//  5. driverview.go fills the caches that the sidecar has from the lists of reads.go, and creates an
//     Explainer (explainer.go).
//  6. claim.go builds an Explanation (explanation.go) and its list of checks (checks.go).
//  7. claim_new.go checks whether the claim needs a volume, and plans the request.
//  8. claim_wait.go adds why the claim is waiting, from its pods and its events (events.go).
//  9. health.go adds whether the sidecar is running, and status.go derives the status.
//  10. claim_context.go adds what the sidecar doesn't check, from the lists of storage.go.
//  11. output.go converts the result to a report, which is printed as JSON or by table.go.
//
// # Other claims
//
//   - claim_operation.go: an operation is already recorded for the claim.
//   - claim_node.go: the sidecar runs on every node (--node-deployment).
//   - claim_rebind.go: the claim may get the volume of an earlier claim with the same name.
//   - claim_bound.go: the claim is bound, but something else is wrong.
//   - claim_deletion.go: what deleting the claim does to its data.
//   - claim_missing.go: the claim doesn't exist.
//   - claim_limited.go: the user may read only the claim's namespace.
//
// # PersistentVolumes
//
//   - volume.go explains why a volume has not been deleted.
//   - volume_checks.go runs the checks of the deleter, and plans the request.
//   - volume_shield.go explains a volume that its shield hides from external-provisioner.
//   - volume_undo.go says how to get the data of a released volume back.
//
// # Other forms of the command
//
//   - application.go explains a pod or workload by choosing one of its claims.
//   - all.go explains every waiting object (--all-namespaces), and all_output.go prints the list.
//
// claim_notes.go and retry.go have notes about what happens next.
package explain
