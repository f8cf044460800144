// Package caches builds the shared informers that a CSI driver's capabilities and the flags call for.
// Both the sidecar and the kubectl plugin's explain command use it, so that they see the same objects.
package caches
