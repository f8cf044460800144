// Package backoff computes exponential delays. It has no state, clock or randomness, so the
// packages that must be deterministic can use it.
//
// wait.Backoff of apimachinery suits a function that retries in a loop. This package suits a count
// of failures that is stored elsewhere, such as with a claim, and that other code resets. A
// wait.Backoff would have to be stored and rebuilt there.
package backoff
