// Package protection decides how long the source of a clone or restore keeps its finalizer, and
// removes the finalizer from snapshots.
package protection
