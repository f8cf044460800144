// Package deletions tells the controller that creates volumes which volumes the driver may be deleting.
// Some drivers delete file by file, also past the deadline of the call, and meanwhile answer a
// CreateVolume call with the same directory or handle. Its claim would be bound to a volume that is
// about to vanish.
//
// Each side first announces its call and then looks for the other. The deleter announces with
// Tracker.Begin, and the provisioner with the state of its claim. So at least one of two concurrent
// calls sees the other, and waits.
//
//   - deletion.go has the phases of one deletion.
//   - tracker.go has all deletions, and the claims that wait for them.
//   - stamp.go has the calls that an earlier process is known to have sent.
//   - creation.go finds the deletions that overlap a call whose handle wasn't known beforehand.
package deletions
