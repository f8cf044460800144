// Package capacity publishes a CSIStorageCapacity object for each pair of topology segment and eligible StorageClass, so that
// the scheduler knows where the driver has capacity. Its input is the segments, the classes and the driver's answers to
// GetCapacity. It changes only objects that have both of its labels, and writes an object only if it differs.
// "Storage capacity" in docs/topology-and-capacity.md describes the feature.
//
//   - controller.go feeds the events of the watches into the one state, which state.go keeps.
//   - sync.go brings one pair up to date, and plan.go decides what it writes.
//   - owner.go follows the owner of the objects, and failure.go handles a class whose capacity can't be published.
//   - objects.go is the cache of the objects, and metrics.go counts them.
//   - sweep.go deletes the objects of lost nodes.
package capacity
