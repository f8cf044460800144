// Package duel plays random stories against the built binary. In each, two claims meet a kind of storage system that
// is slow, down or misconfigured, while the sidecar and the driver restart and claims, classes and nodes are replaced.
// The seed also draws the sidecar's options and the claims' source. Then all is repaired, and these promises must hold,
// however the steps were timed:
//
//   - No file that a claim has written is lost or overwritten.
//   - No volume is deleted before the time that its event gave, unless a user said so.
//   - No two claims get one volume, and a directory that several volumes are known to have is deleted once.
//   - If volumes share no directory, no deletion waits for another volume unless their handles are equal.
//   - Each living claim is bound, or has an event with a way out that works.
//   - Each operation is recorded, and no volume is left without a PersistentVolume or a report.
//   - A claim gets one volume, or one in each segment if its request had to be replaced.
//
// A seed always gives the same story. DUEL_SEEDS chooses them, such as 7 or 100-400.
package duel
