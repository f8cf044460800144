// Package nodesweep deletes the objects that the sidecars of --node-deployment leave behind when their
// nodes are deleted. The caller lists the objects, and this package decides when a node counts as gone.
package nodesweep
