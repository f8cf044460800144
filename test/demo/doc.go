// Command demo demonstrates csi-provisioner on a machine without a cluster: it starts a control plane, the in-memory
// CSI driver and csi-provisioner, creates and deletes a claim, and prints the objects, events and calls.
// With --keep it stays up, so that users can follow docs/quickstart.md and apply deploy/examples.
// It needs the programs that make builds, but no network and no container engine. When it ends or is interrupted, it stops all
// programs that it has started.
package main
