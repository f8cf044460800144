// Package cloneprotect removes the finalizer from source claims that are being deleted, once no clone needs them. The provisioner adds it
// before it clones a claim. Sources of other drivers are not changed.
package cloneprotect
