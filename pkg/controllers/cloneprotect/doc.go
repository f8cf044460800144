// Package cloneprotect removes the finalizer from source claims that are being deleted, once no clone needs them. The provisioner adds it
// before it clones a claim. Sources of other drivers are not changed.
//
// "Clones and restores" in docs/volumes.md describes the feature, and "Their sources" in
// docs/design/operations.md says how long a clone holds its source after its own PVC is deleted.
package cloneprotect
