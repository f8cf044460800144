// Package cluster accesses the API server: rate-limited clients, informer caches with trimmed objects, updates that
// retry on conflict, finalizers, access reviews, the owner of the capacity objects, and discovery.
// It takes a rest.Config and the driver's name. Objects from its caches are read-only.
// It never writes an object from a cache, never patches a claim and never reports an object as absent after a failed
// read.
//
// Access and PVFinalizers are here, not in packages of their own, because released signatures name these types.
package cluster
