// Package sharing determines whether the volume of a claim may have somebody else's data. For a driver
// that creates a new volume for each request, the answer is always no.
//
//   - deletions.go: the driver is deleting an earlier volume with the same directory or handle.
//   - truncated.go: the driver truncates names, and so returns the volume of another claim.
//   - keep.go: guard.Leftover has decided to keep a volume, which may be older than its request.
//   - holders.go finds the other volumes for all three.
package sharing
