// Package capacity publishes a CSIStorageCapacity object for each pair of topology segment and eligible
// StorageClass, so that the scheduler knows where GetCapacity reports free space. It changes only
// objects that have both its driver and its managed-by label, and updates one only if its capacity or
// owner is outdated. "Storage capacity" in docs/topology-and-capacity.md describes the feature.
//
// # The ordinary path
//
//  1. controller.go feeds the events of the watches into the state.
//  2. state.go keeps the desired pairs, their objects, and when each pair is due.
//  3. sync.go brings one pair up to date.
//  4. plan.go decides what it writes.
//
// # Other files
//
//   - objects.go is the cache of the objects, and metrics.go counts them.
//   - owner.go follows the owner of the objects.
//   - failure.go handles a class whose capacity can't be published.
//   - sweep.go deletes the objects of lost nodes.
package capacity
