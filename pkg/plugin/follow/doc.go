// Package follow reads the objects between a PVC and the application that needs it. Each list is
// read at most once. Unless the caller reads it ahead, that happens when package waits first needs
// it, so its requests are sent from within the methods of waits.Cluster.
//
// reader.go connects the lists to a waits.Cluster, and lists.go has the requests.
package follow
