// Package nodesweep deletes the objects that the instances of a node deployment leave behind when their nodes are
// deleted. The caller lists the objects; this package decides when a node counts as gone.
package nodesweep
