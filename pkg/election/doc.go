// Package election elects one leader among the processes of a driver, and tells it how long it may act.
//
// It uses the Lease in the same way as the package leaderelection of client-go, so that the two exclude each other.
// That package cannot keep these promises:
//
//   - Calls in flight end before another process can lead. client-go may report the loss only after the expiry.
//   - A deleted Lease counts as held until it expires. client-go creates a new one while the holder still works.
//   - A standby leads as soon as the Lease is released or expires, and sends no requests before. client-go polls.
//   - A restarted container takes over from its dead predecessor at once. client-go waits for the expiry.
package election
