// Package provisioner creates a volume and a PersistentVolume for each claim that needs them. Its input are events of
// claims; it calls CreateVolume, creates PersistentVolumes and records events. provisioning.Machine decides what
// follows from an input; this package gathers the inputs and executes the actions. It never drops the state of a volume
// that may exist without a report, and one worker at a time handles the volume of a claim.
//
// sync.go makes the first attempt for a claim, and open.go continues an operation that had no final answer. Both hand
// over to step.go, whose actions are in record.go, create.go and save.go.
package provisioner
