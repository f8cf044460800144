// Package check implements the command check, which reports whether a sidecar would work with
// its arguments, its driver and the cluster. It reads facts from the API server, and Evaluate
// turns them into a Report. The package changes nothing in the cluster.
//
// The code uses these terms:
//
//   - Settings are what the sidecar's arguments and its driver's capabilities ask for.
//   - ClusterFacts are the objects and errors that the API server has returned.
//   - A Check is one row of the Report. Its impact is what it means for the Report's two verdicts:
//     whether the sidecar works, and whether it is crash-safe.
//   - The caller is the user who runs the command. The caller's permissions usually differ from
//     those of the sidecar's service account.
//   - A migration replaces external-provisioner with this program, csi-provisioner. The command
//     checks a workload that runs either of them.
//
// # The ordinary path
//
// Read these files in order to follow "check deploy/NAME".
//
//  1. command.go parses the command line, and decides whether the command fails.
//  2. run.go runs all checks once, by calling the next files.
//  3. sidecar.go finds the sidecar in the workload, and validates its arguments.
//  4. driver.go finds the driver's name and, if possible, its capabilities.
//  5. settings.go derives the Settings from the arguments and the driver.
//  6. read.go reads the ClusterFacts, which facts.go declares.
//  7. evaluate.go runs the checks that the topics below describe.
//  8. report.go collects the checks and the verdicts, and impact.go links the two.
//  9. output.go prints the result.
//
// # RBAC permissions
//
//   - requiredroles.go lists the roles that the sidecar needs, and what fails without each.
//   - readrights.go asks the API server for each permission of those roles.
//   - rights.go reports the permissions that are denied.
//
// # StorageClasses
//
//   - classes.go finds what keeps the PVCs of a class from being provisioned.
//   - topology.go does so for the topology of nodes, which readtopology.go reads.
//   - secrets.go covers the provisioner Secrets that classes refer to.
//   - deletedelay.go and rebind.go warn if those two features would surprise their user.
//   - retention.go says what deleting a PVC does to its volume, and reports incorrect settings.
//     readclaims.go finds such settings on PVCs.
//
// # The workload and its pods
//
//   - workload.go checks the service account, environment, replicas and socket.
//   - pod.go checks the grace period and the probes, and port.go the HTTP port.
//   - health.go checks the pods that are running, and the rollout.
//
// # Other checks
//
//   - leases.go checks that Leases can be created, and who holds the leader lease. It uses
//     readleases.go, and leadership.go, which says which Lease counts.
//   - kinds.go checks that the API server serves the optional kinds that features need.
//   - names.go warns of volume names that particular drivers mishandle.
//
// # Other modes of the command
//
//   - serving.go answers --serving, and await.go repeats the checks for --until-yes.
//   - printroles.go answers --print-rights and --print-role, and printhint.go suggests those flags
//     when permissions are missing.
package check
