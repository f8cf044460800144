// Package snapshotprotect removes leftover finalizers from VolumeSnapshots. The provisioner adds
// the finalizer before a restore and removes it afterwards. If that fails, a periodic sweep finds
// the snapshot. Snapshots of other drivers are not changed.
//
// "Clones and restores" in docs/volumes.md describes the feature, and "Their sources" in
// docs/design/operations.md says why a restore doesn't hold its snapshot after its PVC is deleted.
package snapshotprotect
