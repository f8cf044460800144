// Package election elects one leader among the processes of a driver, and tells it how long it may act.
//
// It uses the Lease in the same way as the package leaderelection of client-go, so that the two exclude each other.
// That package cannot keep these promises:
//
//   - Calls in flight end before another process can lead. client-go may report the loss only after the expiry.
//   - A deleted Lease counts as held until it expires. client-go creates a new one while the holder still works.
//   - A standby leads as soon as the Lease is released or expires, and sends no requests before. client-go polls.
//   - A restarted container takes over from its dead predecessor at once. client-go waits for the expiry.
//
// "Leader election" in docs/design/operations.md says what happens after each kind of failure.
//
// # The ordinary path
//
//  1. holder.go makes the identity under which this process holds the Lease.
//  2. leader.go declares the Leader, and answers whether it may act now.
//  3. term.go acquires the Lease, runs the work, and releases the Lease.
//  4. standby.go watches the Lease while another process holds it.
//  5. renew.go renews it while this process leads.
//
// leaseclient.go sends their requests, and logs those that fail.
//
// # Taking over
//
//   - readahead.go reads the Lease early, so that the first attempt only has to write it.
//   - processlock_linux.go has the lock which proves that an earlier process in the pod is dead.
//     processlock_other.go stands in for it on other systems.
//   - predecessor.go tells whether another program, such as external-provisioner, may have been the
//     leader. identity.go recognizes the identities of this program.
package election
