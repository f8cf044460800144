// Package nodecleanup cleans up, in node deployment, what only the instance of one node could process if that node no longer exists or no
// longer runs the driver. It removes the selected node from claims that wait for such a node, and deletes the PersistentVolumes of nodes
// that no longer exist. One instance at a time does this for all nodes. It never calls the driver.
//
// "Clean up after lost nodes" in docs/topology-and-capacity.md describes the feature, and the section of
// that name in docs/reference/topology.md has its rules.
package nodecleanup
