// Package features turns --feature-gates into one immutable Gates value, with notes for the log. It
// does not use the global feature gates of the Kubernetes libraries.
package features
