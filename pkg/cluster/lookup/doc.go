// Package lookup reads the objects that decisions about claims and PersistentVolumes depend on. It
// uses the informer caches if they are sufficient, and the API server otherwise. An error never
// means that an object does not exist.
//
// After a process starts or takes over as the leader, its caches may lack the last writes of the
// previous process. A cache has "caught up" once it has those writes.
//
// reader.go declares the Reader, and reads a single claim or PersistentVolume (PV). The other files add
// its methods by topic.
//
// # For provisioning
//
//  1. current.go returns the current versions of a claim and its PV, which say whether it needs a
//     volume.
//  2. facts.go gathers what its request depends on, such as the topology and the data source.
//
// place.go finds out where a data source is, and rebind.go finds the PVs of earlier claims of the same
// name.
//
// # For deletion
//
//  1. sharing.go presents the caches to the guards, which decide whether a volume may be deleted,
//     and finds the PVs that may share a volume's data.
//  2. volumes.go reads a PV and its claim from the API server, and checks that the volume is detached.
//
// delay.go returns the delete delay of a PV.
//
// # Other files
//
//   - probe.go asks whether the API server serves this process at all.
//   - sharedlist.go lists, once for all callers, the objects that a cache may still lack.
package lookup
