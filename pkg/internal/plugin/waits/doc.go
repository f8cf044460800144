// Package waits says why a PVC, a PersistentVolume or an operation is waiting, for the commands
// explain and status. It has no client, but the methods of Cluster can trigger I/O: each Lazy list
// is read from the API server when a method first needs it.
package waits
