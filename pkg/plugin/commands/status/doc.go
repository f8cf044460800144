// Package status implements the status command, which summarizes all CSI drivers of a cluster on
// one screen. It lists the objects that every report needs into a cluster state, and builds a report
// from the cluster state. Package follow lists further objects on demand, if a problem needs them.
//
// The code uses these terms:
//
//   - waiting: an object needs something to happen, as a Pending PVC or a Released PV does. Package
//     waits finds the cause.
//   - stuck: a waiting object needs attention (waits.Wait.Stuck).
//   - view: the driver and namespace that the user has asked about.
//   - operation: all CreateVolume calls for one PVC. Its record is stored in a Lease.
//   - unassigned sidecar: a sidecar whose driver is unknown.
//
// # The ordinary path
//
//  1. command.go defines the flags, and runs the command.
//  2. read.go reads the cluster state.
//  3. judge.go builds the report, whose types are in report.go.
//  4. partition.go assigns each object of the cluster state to its driver.
//  5. driver.go builds the section about one driver.
//  6. verdict.go decides whether anything is stuck, and writes the summary.
//  7. table.go prints the report.
//
// # Waiting objects
//
//   - claims.go explains the waiting PVCs, and rebind.go predicts whether one gets an earlier volume.
//   - deletions.go explains the PersistentVolumes that wait for deletion.
//   - operations.go explains the unfinished operations.
//   - findings.go adds the pods and PVCs that are stuck although provisioning is done.
//   - group.go groups all of these by cause.
//   - next.go chooses the command that the user should run next.
//
// # Sidecars
//
//   - sidecar.go describes the sidecar of a driver, and the unassigned sidecars.
//   - workloads.go describes the workloads that run a sidecar, and their stalled rollouts.
//   - crashsafety.go determines whether a sidecar records its operations.
//   - settings.go returns the options that a sidecar runs with.
//
// # Warnings about data
//
//   - classes.go says what deleting a PVC of each StorageClass does, and finds mistaken settings.
//   - terminating.go says what stopping the pods of a Terminating PVC does to its data.
//   - reported.go lists the volumes that a sidecar has reported as possibly left behind.
package status
