// Package waits says why a PVC, a PersistentVolume or an operation is waiting, for the commands
// explain and status.
//
// The package has no client, but the methods of Cluster can trigger I/O: package follow reads each
// Lazy list from the API server when a method first needs it. The order of such reads, and the
// conditions that skip them, therefore determine which requests a command sends.
//
// # Terms
//
//   - A wait is why an object is waiting: a level, a reason for programs, and a cause for people.
//     In a cause, "it" is the object that is waiting.
//   - A wait is stuck if it needs attention. That depends on its level and its age.
//   - A finding is a problem of a PVC that provisioning can't solve, such as a failing mount.
//   - A pod is troubled if it is neither working nor done.
//   - An operation is all CreateVolume calls for one PVC. Its record is stored in a Lease.
//
// A function named waitFor... returns a Wait. One named describe... or why... returns a part of a
// cause, and usually "" if it finds nothing to report.
//
// # The ordinary path
//
// To see how a Pending PVC is explained, read these files in order.
//
//  1. wait.go defines Wait and its levels.
//  2. claim.go has OfClaim, which decides whose turn it is.
//  3. placement.go explains a PVC that is waiting for the scheduler to select a node.
//  4. attempts.go explains a PVC or a volume that is waiting for the sidecar.
//  5. failure.go finds the sidecar's last failure among the events.
//  6. cluster.go gives access to the other objects that make a cause more specific.
//
// # Other waits of a PVC
//
//   - binding.go: it names a PersistentVolume, or is Lost.
//   - copies.go: the PersistentVolume that it names belongs to another PVC.
//   - rebind.go: it may get the volume of an earlier PVC of the same name.
//   - deferral.go: the sidecar has postponed it.
//   - capacity.go: the published capacity rules out all nodes.
//   - space.go: the storage system is full.
//   - static.go: an existing PersistentVolume nearly fits it.
//   - typos.go: it or its pod may have misspelled a name.
//   - finalizers.go: it was deleted, but still exists.
//
// # PersistentVolumes and operations
//
//   - volume.go has OfVolume, which explains why a volume is not deleted yet.
//   - shield.go explains a volume that its shield holds, and warns of a shield that isn't needed.
//   - sent.go explains a DeleteVolume call that was sent, and may still be running.
//   - guards.go feeds a command's lists to the deleter's guards.
//   - nodedeployment.go finds the node whose sidecar has to delete a volume.
//   - deletedpv.go explains a PersistentVolume that was deleted while in use, and its repair.
//   - operation.go has OfOperation, which explains why an operation has not finished.
//
// # Findings
//
//   - findings.go collects the findings about one bound PVC, and survey.go those about many PVCs.
//   - podclaim.go explains a pod that isn't working, and onnode.go continues if the pod has a node.
//   - reachability.go checks whether a pod's nodes can reach its volume.
//   - conflicts.go finds two volumes of a pod that no node can reach together.
//   - holders.go names the other pods that hold a volume.
//   - warnings.go quotes a pod's Warnings, and schedulingnotes.go the events of a pod without a node.
//   - template.go finds a Pending pod that a corrected StatefulSet never replaces.
//   - creation.go explains a missing PVC or pod, using the summaries of workloads.go.
//   - resize.go explains a pending expansion, or a change of the VolumeAttributesClass.
//   - unmounted.go and earliermount.go find running pods that don't write to their PVC's volume.
//
// If the user asks about a pod or a workload, application.go finds its PVCs, and suspicion.go
// chooses the one to explain.
//
// # Helpers
//
//   - pods.go indexes pods by PVC. podstate.go and containers.go interpret their status.
//   - replica.go knows how a StatefulSet names its pods and PVCs.
//   - nodes.go checks the state of nodes, and selectors.go evaluates node selectors.
//   - events.go decides which events still apply. sidecarwarnings.go lists the sidecar's Warnings.
//   - text.go builds and compares causes, and unreadable.go describes failed requests.
package waits
