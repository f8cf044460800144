// Package cloneprotect lets a PVC that is the source of clones be deleted once no clone needs it. It
// removes the finalizer that the provisioner adds before cloning, except from PVCs of other drivers.
//
// "Clones and restores" in docs/volumes.md describes the feature, and "Their sources" in
// docs/design/operations.md says how long a clone holds its source after its own PVC is deleted.
package cloneprotect
