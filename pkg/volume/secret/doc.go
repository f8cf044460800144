// Package secret determines which Secrets the parameters of a StorageClass name for the calls to a
// CSI driver. It expands templates such as ${pvc.namespace}, and does not read the Secrets.
package secret
