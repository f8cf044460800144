// Package directory tells in which directory a volume has its data, for the few families of CSI drivers
// that can give several volumes the same one. It reads only what a request or a PersistentVolume shows
// for certain, so a provisioned volume of any other driver has no directory. It also tells whether a
// PersistentVolume leads into another volume. It does no I/O.
package directory
