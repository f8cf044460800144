// Package duel plays random stories against the built binary. In each, two claims meet a kind of storage system that
// is slow, down or misconfigured, while the sidecar and the driver restart and claims, classes and nodes are replaced.
// Then all is repaired, and these promises must hold, however the steps were timed:
//
//   - No data is lost.
//   - Each living claim is bound, or has an event with a way out that works.
//   - No volume is left without a PersistentVolume or a report.
//   - A claim gets one volume, or one in each segment if its request had to be replaced.
//
// A seed always gives the same story. DUEL_SEEDS chooses them, such as 7 or 100-400.
package duel
