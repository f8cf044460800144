// Package workload reads the configuration of a csi-provisioner or external-provisioner from the pod
// or the workload that runs it, as the kubelet would pass it to the process. It changes nothing, and
// never reads a Secret.
//
// A workload is a Deployment, StatefulSet, DaemonSet or bare Pod. Its sidecar is the container that
// runs one of the two provisioners.
//
// # The ordinary path
//
//  1. ref.go parses the name of a workload, such as deploy/NAME.
//  2. workload.go reads the workload.
//  3. container.go recognizes the sidecar among its containers.
//  4. sidecar.go extracts the sidecar's arguments.
//  5. resolver.go finds the values of its environment variables, and environment.go expands them in
//     the arguments.
//  6. options.go parses them as the sidecar does.
//
// # Whether the sidecar runs
//
//   - account.go asks which permissions its service account has.
//   - owner.go finds the pods of a workload, and the workload of a pod.
//   - fault.go finds what keeps the sidecar of a pod from working.
//   - mounts.go finds the volume with the driver's socket, and the containers that share it.
//   - rollout.go tells whether old pods are still being replaced.
//
// # Which driver the sidecar serves
//
//   - holder.go matches the holderIdentity of a Lease with pods and workloads.
//   - drivernames.go searches a pod spec for the names of drivers.
package workload
