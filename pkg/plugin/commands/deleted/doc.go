// Package deleted has two commands: deleted lists the volumes of deleted claims (PVCs), and undelete
// brings them back. Both read a cluster state of the cluster, and ask the packages deleteguard and rebind what
// the sidecar would do. docs/design/undelete.md has the rules of undelete, and the reasons for them.
//
// # Terms
//
//   - To reserve a volume is to remove the UID from its claimRef. Kubernetes then keeps the volume
//     for the next claim of that name.
//   - The countdown of a released volume is its delete delay, after which the sidecar erases it.
//   - The binder is the controller in kube-controller-manager that binds claims to PVs.
//   - A receipt is the annotation in which undelete records on a PV what it has done.
//   - A doubt is a reason why the data may be gone, although the PV still exists.
//   - A proof shows that no deletion has begun. Only then is the data called safe.
//   - The shield hides a PV from external-provisioner during its delete delay. See package shield.
//   - A claim is recreated if it has got a new volume, the interim volume, while the volume of an
//     earlier claim of its name still exists.
//   - A PV is recreated if undelete has replaced the Terminating object with a new one. That is a
//     repair if the claim wasn't deleted.
//   - Plain undelete, without --restart, deletes no claim or pod. A restart replaces the claim and
//     its pods.
//
// # What both commands read
//
//  1. connect.go connects to the API server, and read.go reads the objects.
//  2. clusterstate.go indexes them.
//  3. volume.go describes a PV and its claim, and driver.go the sidecar that would delete it.
//  4. risk.go says whether the data is about to be erased, and safety.go until when it is protected.
//     doubt.go finds the signs that it may have been erased already, and proof.go those that it hasn't.
//
// # The command deleted
//
//  1. list.go is the command and its output.
//  2. entry.go makes a row for each volume.
//  3. forecast.go predicts when the volume is erased, and whether it is rebound.
//
// describe.go gives the same answer for a single claim to the command explain.
//
// # The ordinary path of undelete
//
//  1. undelete.go parses the command line, and answer.go starts the work.
//  2. early.go sets Retain on the volumes of Terminating claims, before the cluster state is read.
//  3. apply.go serves each request, with the state and the writes of undeleter.go.
//  4. protect.go sets Retain wherever else only a pod keeps the data.
//  5. choose.go finds the volume that is meant.
//  6. situation.go classifies the volume and its claim, and plan.go decides or refuses.
//  7. reserve.go reserves the volume, with a patch from patch.go and the receipt of receipt.go.
//  8. results.go records the outcome, outlook.go decides what is left to do, advice.go says that, and
//     report.go prints it all. ownsteps.go divides that advice among the results in the JSON.
//
// # The loop of --restart
//
//  1. restart_report.go starts the loop in restart.go, and reports how it has ended.
//  2. refresh.go rereads what may have changed.
//  3. rescue.go is the view of all named claims, from which the next files decide without any I/O.
//  4. step.go decides one step from the stages in stages.go.
//  5. refusals.go lists the rules that forbid a restart, which hazards.go and obstacles.go check.
//  6. turns.go lets one group of claims proceed at a time.
//  7. restart.go takes the step. dryruns.go tries the writes first, and newclaim.go copies the claim.
//
// Plain undelete checks the same rules before it offers a restart, and resolutions.go words the
// advice after a refusal. workloads.go and pods.go know the pods and StatefulSets of a claim, and
// companions.go finds the other claims of those pods.
//
// # Other accidents
//
//   - recreate.go replaces a Terminating PV with the successor that successor.go builds.
//   - repair.go gets a claim that wasn't deleted Bound to that successor.
//   - managers.go restores the managedFields of a replaced PV or claim.
//   - unshield.go removes the shield of a rescued PV if csi-provisioner isn't there to do that.
//   - reverted.go reports a Retain that the API server has not kept.
//   - unclaimed.go shows the PVs that have lost their claimRef.
//   - overlooked.go warns about deleted claims that the user hasn't named.
//   - notes.go warns about missing and Terminating PVs, lost nodes and other sidecars.
//
// permissions.go adds advice to Forbidden errors, signals.go handles Ctrl-C, complete.go has the
// shell completion, and helpers.go has small helpers for slices and text.
//
// The .json files in testdata show what undelete writes.
package deleted
