// Package nodecleanup cleans up after lost nodes. With --node-deployment, only the sidecar on a node
// handles that node's volumes, so they are stuck once the node is gone or no longer runs the driver. This
// controller removes the selected node from PVCs that wait for such a node, and deletes the released PVs
// of nodes that are gone. One instance does this for all nodes. It never calls the driver.
//
// "Clean up after lost nodes" in docs/topology-and-capacity.md describes the feature, and the section of
// that name in docs/reference/topology.md has its rules.
package nodecleanup
