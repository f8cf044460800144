// Package guard decides whether the volume of a PersistentVolume may be deleted now. One ordered table of guards serves
// the deleter, the commands explain and status, and the model in the tests. The caller gathers Facts, asks Judge, and
// acts on the Verdict. The package does no I/O.
package guard
