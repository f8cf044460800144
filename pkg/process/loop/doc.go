// Package loop runs a reconcile function for the keys of a workqueue, with per-key backoff, panic
// recovery and graceful shutdown. With Config.Flow and ObserveCall, it shares the workers fairly
// among StorageClasses and namespaces, and retries failed keys early when their storage recovers.
//
// # The ordinary path
//
//  1. loop.go has the queue and its workers, and the Result with which a key is done or retried.
//  2. fairqueue.go decides which key gets the next worker, with the simple queues of order.go.
//  3. guard.go recovers from a panic.
//  4. stop.go lets the work in flight finish during a shutdown.
//
// # When a key fails
//
//   - backoff.go computes how its delay grows.
//   - retries.go remembers the failing keys, and retries them early when another key shows that the
//     cause is gone.
//   - probes.go retries a single key early to find out whether the cause is gone.
//
// # Helpers
//
//   - locks.go has locks by key, which never block a worker.
//   - failures.go collects the errors of a loop over objects.
//   - jitter.go chooses random delays.
//   - stack.go grows the stack of a new goroutine in one step.
package loop
