// Package topologyinformer keeps track of the topology segments of a CSI driver, such as its zones, and
// passes them to package topology for the accessibility requirements of CreateVolume. They come from a
// watch of Nodes and CSINodes or, with --node-deployment, from the topology of one node. The package
// keeps only the labels that it needs of each node, and never changes the objects that it is given.
package topologyinformer
