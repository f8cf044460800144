// Package nodedeployment decides which PVCs a sidecar serves when one runs on each node
// (--node-deployment). The sidecars contend for PVCs that bind immediately and have no selected
// node. One whose node has the capacity wins by writing its node on the PVC.
package nodedeployment
