// Package deletions tells the controller that creates volumes which volumes the driver may be deleting. Drivers for
// shared file systems delete a directory file by file, also past the deadline of the call, and do not hold back a
// CreateVolume call for the same directory. Its claim would be bound to a directory that is about to vanish.
//
// Each side first announces its call and then looks for the other: the deleter with Tracker.Begin, the provisioner with
// the state of its claim. So at least one of two concurrent calls sees the other, and waits.
package deletions
