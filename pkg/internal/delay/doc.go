// Package delay reads and writes the annotations of the delete delay: its value, the copy of that on a
// PersistentVolume, and the mark of a temporary volume. Which delay applies to a volume is decided by
// provisioning.Settings.DeletionDelay. The package does no I/O.
package delay
