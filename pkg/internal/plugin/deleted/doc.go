// Package deleted has the commands deleted, which lists the volumes of deleted claims, and undelete, which brings one
// back. Both read a snapshot of the cluster, and ask the packages guard and rebind what the sidecar would do.
//
// docs/design/undelete.md has the rules of undelete, which these files implement:
//
//   - situation.go puts each named PVC in exactly one situation.
//   - choose.go and plan.go return an error for a volume that can't be rescued.
//   - refusals.go has a row for each restart that isn't safe. Prefer a new row to more machinery.
//   - companions.go finds the other PVCs of a pod, even if they or the pod are gone.
//   - reverted.go handles a volume whose Retain the API server has not kept.
//   - unclaimed.go shows the PVs that have lost their claimRef.
//   - recreate.go replaces a Terminating PV. For all commands, retention.MayBeCollected decides
//     whether the driver might then erase the volume.
//   - refresh.go, step.go and restart.go are the loop of --restart: they read, decide one step
//     without any I/O, and take it. turns.go lets one group of PVCs proceed at a time.
//
// testdata/recreated-pv.golden.json and testdata/receipt*.golden.json show what undelete writes.
package deleted
