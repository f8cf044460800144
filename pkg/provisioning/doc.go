// Package provisioning decides how volumes are created for claims, and deleted with their PersistentVolumes. It does no I/O and never changes
// the objects that it gets. The controllers carry out its decisions, and "csi-provisioner explain" shows them.
//
//   - Settings.Need: whether a claim needs a volume.
//   - MakePlan: the CreateVolume request and the fields of the PersistentVolume.
//   - Machine.Step: the state machine of an operation, from the first call to the saved PersistentVolume.
//   - PlanDeletion: the DeleteVolume request and its Secret. Whether a volume may be deleted is decided by package internal/guard.
package provisioning
