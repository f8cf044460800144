// Package election elects a leader among the processes of a driver, and tells it how long it may act.
//
// It uses the Lease in the same way as client-go's leaderelection package, so the two exclude each
// other. That package can't provide the following guarantees:
//
//   - Calls in flight end before another process can lead. client-go may report the loss of the
//     Lease only after it has expired.
//   - A deleted Lease counts as held until it expires. client-go creates a new one while the holder
//     is still working.
//   - A standby leads as soon as the Lease is released or expires, and only watches it until then.
//     client-go polls.
//   - A restarted container takes over from its dead predecessor immediately. client-go waits for
//     the Lease to expire.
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
// leaseclient.go sends their requests, and logs those that fail. metrics.go has the metrics, and
// merges them with those of other electors in the process.
//
// # Taking over
//
//   - readahead.go reads the Lease early, so that the first attempt only has to write it.
//   - processlock_linux.go has the lock that proves that an earlier process in the pod is dead.
//     processlock_other.go stands in for it on other systems.
//   - reboot.go shortens the wait for a Lease that this pod held before its node rebooted.
//     kernelstart_linux.go says when that was, and kernelstart_other.go that it is unknown.
//   - predecessor.go determines whether another program, such as external-provisioner, may have
//     been the leader. identity.go recognizes the identities of this program.
package election
