// Package topology computes where a volume may be accessible from: the segments of nodes, the
// accessibility requirement of a CreateVolume request, and the node affinity of a PersistentVolume.
// It does no I/O, keeps no state about claims and never changes its input. The order of its results
// depends only on the input.
//
// A segment is a set of topology keys with their values, such as a region and a zone. In a requirement,
// each segment is called a term. docs/reference/topology.md says what the driver is told in each case.
//
// # The ordinary path
//
//  1. segment.go declares the Segment.
//  2. member.go derives the segment of a node from its labels and the driver's keys.
//  3. terms.go keeps the segments of the cluster as a sorted list, which requests share.
//  4. require.go builds the requirement of a request.
//  5. affinity.go turns the topologies in the response into a node affinity.
//
// # Other files
//
//   - allowed.go applies the allowedTopologies of a class.
//   - near.go prefers the segments from which a data source is accessible.
//   - encode.go caches the wire format of a long requirement, and recent.go is a small cache of recent
//     results.
package topology
