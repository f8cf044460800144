// Package probe connects the provisioner with one feature of its queue. When a claim succeeds at its
// first call, the storage system may have been repaired, and the queue retries a failing claim of that
// class early to find out. That retry is a probe.
//
// The two sides use context values, so that the feature doesn't become part of the API of package loop.
package probe

import "context"

type (
	allowedKey struct{}
	wokenKey   struct{}
)

// Allow returns the context for loop.ObserveCall of a call that is typical of its class. Its success
// can cause a probe, and after a failure its key can be one.
func Allow(ctx context.Context) context.Context { return context.WithValue(ctx, allowedKey{}, true) }

// IsAllowed reports whether ctx is from Allow.
func IsAllowed(ctx context.Context) bool { return ctx.Value(allowedKey{}) != nil }

// Woken returns the context for a key that is a probe, or that a success has woken after one.
func Woken(ctx context.Context) context.Context { return context.WithValue(ctx, wokenKey{}, true) }

// IsWoken reports whether ctx is from Woken.
func IsWoken(ctx context.Context) bool { return ctx.Value(wokenKey{}) != nil }
