// Package delay reads and writes the annotations of the delete delay, which keeps a released volume for a
// while: its value on a StorageClass, the copy on a PersistentVolume, and the mark of a temporary volume.
// provisioning.Settings.DeletionDelay decides which delay applies. The package does no I/O.
package delay
