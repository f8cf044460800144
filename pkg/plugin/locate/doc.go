// Package locate finds the driver of an object and its sidecar for the diagnostic commands, and
// determines whether that sidecar works. It only reads.
//
// Its code uses these terms:
//
//   - sidecar: a container that runs this program or external-provisioner. See Deployed.
//   - workload: the Deployment, StatefulSet, DaemonSet or bare Pod that runs a sidecar.
//   - leader Lease: the Lease of a driver's leader election, which is named after the driver.
//   - record: a Lease in which this program stores an unfinished CreateVolume operation.
//   - impostor: a workload that looks like a sidecar, but may not create PersistentVolumes, and is
//     not needed by any driver.
//   - central mode: one sidecar serves the whole cluster. In node deployment, each node has its own.
//
// # The ordinary path
//
// A command that looks at the whole cluster passes through these files in order.
//
//  1. inventory.go lists the workloads, pods, Leases, StorageClasses and registered drivers.
//  2. deployed.go describes each sidecar that was found.
//  3. inspect.go reads the sidecar's options and reviews its permissions, and impostors.go sets
//     aside the workloads that only look like a sidecar.
//  4. assign.go decides which driver each sidecar serves, from the evidence of evidence.go or else
//     by elimination.
//  5. leadership.go finds out from the Leases which process works for a driver.
//  6. health_driver.go determines whether a driver has a working sidecar. It asks
//     health_workload.go about each workload and pod, and returns the Health of health.go.
//
// # Other ways to find a sidecar
//
//   - search.go reads the Leases and the leader's pod of one driver, without an Inventory.
//   - process.go finds the sidecar's process if the command runs in the sidecar's container.
//
// # Other questions
//
//   - driver.go names the driver of a PersistentVolume, a claim or a provisioner.
//   - classes.go reads the StorageClasses and finds the default one.
//   - registrations.go sums up on which nodes, and with which topology keys, each driver is registered.
//   - program.go tells whether a sidecar is this program or external-provisioner.
//   - delay.go finds the delete delay that is in force.
//   - records.go tells whether the volume of a recorded operation has a PersistentVolume.
//
// # Helpers
//
//   - leases.go interprets the holder and the renewal time of Leases.
//   - list.go lists objects page by page, and sends independent reads together.
package locate
