// Package volume has the rules for the parts of a CreateVolume request, such as its name, parameters
// and capabilities, and the basic rules for deleting PersistentVolumes. It does no I/O, doesn't
// modify the Kubernetes objects that it gets, and handles references to Secrets but not their values.
//
// It also determines which single node a volume or a request belongs to.
package volume
