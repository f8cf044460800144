// Package intree decides whether a PersistentVolume belongs to another node, taking into account that
// an in-tree volume may have other topology keys once it is translated to CSI.
package intree
