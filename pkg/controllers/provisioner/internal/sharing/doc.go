// Package sharing determines whether the volume of a claim may have somebody else's data. For a driver
// that creates a new volume for each request, the answer is always no.
//
//   - deletions.go makes a claim wait while a volume with the same directory or handle is being deleted.
//   - truncated.go handles a driver that truncates names, and so returns the volume of another claim.
//   - keep.go handles a volume that is kept instead of deleted, because it may be older than its request.
//   - holders.go finds the other volumes for those three.
//   - overwrite.go checks that a claim still needs a volume before a clone or restore into reused storage.
package sharing
