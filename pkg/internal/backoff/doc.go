// Package backoff computes exponential delays. It has no state, clock or randomness, so pure packages may use it.
//
// wait.Backoff of apimachinery serves a function that retries until it returns. This package is for a count that is kept
// with a claim or an outage and reset from elsewhere, where a wait.Backoff would have to be stored and rebuilt.
package backoff
