package wellknown

import (
	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"
)

// Annotations of PVCs.
const (
	// AnnStorageProvisioner names the provisioner that must serve a PVC. Written by kube-controller-manager.
	AnnStorageProvisioner = storagehelpers.AnnStorageProvisioner
	// AnnBetaStorageProvisioner is the older form of AnnStorageProvisioner, and read only if that
	// is missing.
	AnnBetaStorageProvisioner = storagehelpers.AnnBetaStorageProvisioner
	// AnnMigratedTo names the CSI driver for a PVC or PV of an in-tree plugin.
	AnnMigratedTo = storagehelpers.AnnMigratedTo
	// AnnBetaStorageClass is the older form of spec.storageClassName, and has precedence over it,
	// even if empty.
	AnnBetaStorageClass = corev1.BetaStorageClassAnnotation
	// AnnSelectedNode is the node that the scheduler or, in node deployment, a sidecar selected.
	AnnSelectedNode = storagehelpers.AnnSelectedNode
	// AnnAlphaSelectedNode is the older form of AnnSelectedNode, and read only if that is missing.
	AnnAlphaSelectedNode = "volume.alpha.kubernetes.io/selected-node"
	// AnnProvisioningInProgress is obsolete and removed from PVCs.
	AnnProvisioningInProgress = "provisioner.storage.kubernetes.io/provisioning-in-progress"
)

// Annotations of PVs.
const (
	// AnnProvisionedBy is the provisioner of the StorageClass of a PV. While the volume waits for its delete
	// delay, the value has the prefix delete-delay.csi-provisioner/, so that external-provisioner ignores the PV.
	AnnProvisionedBy = storagehelpers.AnnDynamicallyProvisioned
	// These annotations name the Secret for DeleteVolume. Both are set on every provisioned PV, and
	// are empty if there is no Secret.
	AnnDeletionSecretName      = "volume.kubernetes.io/provisioner-deletion-secret-name"
	AnnDeletionSecretNamespace = "volume.kubernetes.io/provisioner-deletion-secret-namespace"
	// These annotations name the Secret for ControllerModifyVolume. The resizer reads them.
	AnnModifySecretName      = "volume.kubernetes.io/controller-modify-secret-name"
	AnnModifySecretNamespace = "volume.kubernetes.io/controller-modify-secret-namespace"
)

// AnnLastApplied is a copy of the object that `kubectl apply` stores.
const AnnLastApplied = corev1.LastAppliedConfigAnnotation

// AnnAllowVolumeModeChange on a VolumeSnapshotContent lets a restore change the volume mode.
const AnnAllowVolumeModeChange = "snapshot.storage.kubernetes.io/allow-volume-mode-change"

// LabelSnapshotNode on a VolumeSnapshotContent is the node that has the snapshot. Written by the
// snapshot controller.
const LabelSnapshotNode = "snapshot.storage.kubernetes.io/managed-by"

// Finalizers that the sidecar adds and removes.
const (
	// FinalizerPV keeps a PV until its volume is deleted.
	FinalizerPV = storagehelpers.PVDeletionProtectionFinalizer
	// FinalizerCloneSource keeps a PVC while it is the source of a clone.
	FinalizerCloneSource = "provisioner.storage.kubernetes.io/cloning-protection"
	// FinalizerSnapshotSource keeps a VolumeSnapshot object, but not its data, during a restore.
	FinalizerSnapshotSource = "provisioner.storage.kubernetes.io/volumesnapshot-as-source-protection"
	// FinalizerProvisioningInProgress is obsolete and removed from PVCs.
	FinalizerProvisioningInProgress = AnnProvisioningInProgress
)

// Annotations of the leader Lease.
const (
	// AnnReleasedAt on the leader Lease is when csi-provisioner last released it.
	AnnReleasedAt = "provisioner.storage.kubernetes.io/released-at"
	// AnnForeignUntil on the leader Lease is when csi-provisioner last took over from another program.
	AnnForeignUntil = "provisioner.storage.kubernetes.io/foreign-until"
)

// LabelNodeGroup on a PV is the low byte of the CRC-32 (IEEE) of its node's name, as two hex digits.
// With --node-deployment-pv-label-filter, nodes with another value don't see the PV. Removing the
// label is always safe.
const LabelNodeGroup = "provisioner.storage.kubernetes.io/node-group"

// Labels of CSIStorageCapacity objects and, with --node-deployment-pv-label-filter, of PVs.
const (
	// LabelDriverName on a CSIStorageCapacity object or, with --node-deployment-pv-label-filter, on a PV
	// is its driver.
	LabelDriverName = "csi.storage.k8s.io/drivername"
	// LabelManagedBy is the instance that manages such an object.
	LabelManagedBy = "csi.storage.k8s.io/managed-by"
	// ManagedByBase is the value of LabelManagedBy or, with --node-deployment, its first part.
	ManagedByBase = "external-provisioner"
)

// Annotations and labels of the Leases in which operations are recorded, so that they survive a
// crash. An operation consists of all CreateVolume calls for one PVC.
const (
	// AnnOperation on a Lease is the recorded operation, as JSON. A Lease without it is free.
	AnnOperation = "provisioner.storage.kubernetes.io/operation"
	// AnnOperationStatus is that operation's progress, the resource versions of the sidecar's caches, and a
	// DeleteVolume call that may still be running, as JSON.
	AnnOperationStatus = "provisioner.storage.kubernetes.io/operation-status"
	// AnnForgetOperation set to "true" on a Lease ends its operation, which can leave a volume behind.
	AnnForgetOperation = "provisioner.storage.kubernetes.io/forget"
	// LabelOperationsOf on a Lease is the driver's name, hashed if it isn't a valid label value.
	LabelOperationsOf = "provisioner.storage.kubernetes.io/operations-of"
	// LabelOperationsNode is a hash of the node's name, in node deployment.
	LabelOperationsNode = "provisioner.storage.kubernetes.io/operations-node"
)

// EventComponent is the source component of events, except those that are attributed to the driver
// or to leader election.
const EventComponent = "external-provisioner"

// Kinds and groups of data sources.
const (
	KindClaim     = "PersistentVolumeClaim"
	KindSnapshot  = "VolumeSnapshot"
	GroupSnapshot = "snapshot.storage.k8s.io"
)
