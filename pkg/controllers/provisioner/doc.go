// Package provisioner creates a volume and a PersistentVolume for each claim that needs them. Its input are events of claims; it calls
// CreateVolume, creates PersistentVolumes and records events. provisioning.Machine decides what follows from an input; this package gathers
// the inputs and executes the actions. It never drops the state of a volume that may exist, and one worker at a time handles the volume of
// a claim.
//
// A file uses those below it:
//
//	run.go           start and stop, event handlers
//	drain.go         operations that must finish before the process ends
//	unsaved.go       the queue of PersistentVolumes that the API server has not accepted yet
//	sync.go          processes one claim
//	recover.go       operations without a final answer, also those of earlier processes
//	formermarker.go  operations that pre-releases recorded in an annotation
//	lock.go          one worker at a time handles the volume of a claim
//	step.go          calls provisioning.Machine and executes its actions
//	record.go        records the operation in a Lease before the first call
//	create.go        calls CreateVolume, and deletes volumes that cannot be used
//	save.go          creates the PersistentVolume
//	limits.go        limits on concurrent calls
//	existing.go      checks whether a claim needs another attempt
//	waiting.go       lists the claims that wait for a volume
//	trace.go         starts spans
//	controller.go    the Controller with its queues
//	sources.go       the finalizer on the source of a clone or restore
//	store.go, metrics.go, states.go, limiter.go, config.go
package provisioner
