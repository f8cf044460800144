// Package source determines the data source of a PersistentVolumeClaim, and whether a volume can be
// created from it now. From the claim, the objects that it refers to and the ReferenceGrants, it
// computes the content source of the CreateVolume request, or an error. It does no I/O.
package source
