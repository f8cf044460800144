// Package rebind decides whether a claim that was created again gets the volume of the earlier claim of its name. The
// provisioner acts on that decision, the deleter keeps each volume that a claim may get, and the diagnostic commands
// show both. It does no I/O.
package rebind
