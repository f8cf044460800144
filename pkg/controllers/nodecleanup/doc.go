// Package nodecleanup cleans up after lost nodes. With --node-deployment, only the sidecar on a
// node handles that node's volumes, so they are stuck once the node is gone or no longer runs the
// driver. The controller removes the selected node from PVCs that wait for such a node, and removes
// the PVs that are to be deleted but whose nodes are gone. One instance at a time does this for all
// nodes, and it never calls the driver.
//
// "Clean up after lost nodes" in docs/topology-and-capacity.md describes the feature, and the section of
// that name in docs/reference/topology.md has its rules.
package nodecleanup
