// Package workload reads the configuration of a csi-provisioner or external-provisioner from the pod or the workload
// that runs it, as the kubelet would pass it to the process. It changes nothing, and never reads a Secret.
package workload
