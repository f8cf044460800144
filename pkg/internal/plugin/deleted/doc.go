// Package deleted has the commands deleted, which lists the volumes of deleted claims, and undelete, which brings one
// back. Both read a snapshot of the cluster, and ask the packages guard and rebind what the sidecar would do.
package deleted
