// Package guard decides whether the volume of a PersistentVolume may be deleted now. One ordered table of guards serves
// the deleter, the commands explain and status, and the model in the tests, and also judges the twins of a volume. The
// caller describes the cluster as Objects, asks for the Verdict, and acts on it. The package does no I/O.
//
// For a volume that has no PersistentVolume, Leftover decides whether the provisioner may erase it, and
// Orphan whether it may repeat the request. report.go decides how a volume that stays is reported.
package guard
