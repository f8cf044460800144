// Package waits says why a claim, a PersistentVolume or an operation waits, from objects that were read before. It has
// what the commands explain and status share, and does no I/O.
package waits
