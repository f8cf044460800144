// Package app is the program csi-provisioner. Main runs its command line, and Run the sidecar alone, for a program that
// embeds it.
//
// Start at wire in run.go: it connects the driver, the informers, the controllers and the leader election.
package app
