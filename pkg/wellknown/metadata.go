package wellknown

import (
	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"
)

// Annotations of claims.
const (
	// AnnStorageProvisioner names the provisioner that must serve a claim. Written by kube-controller-manager.
	AnnStorageProvisioner = storagehelpers.AnnStorageProvisioner
	// AnnBetaStorageProvisioner is the older form of AnnStorageProvisioner, and read only if that is missing.
	AnnBetaStorageProvisioner = storagehelpers.AnnBetaStorageProvisioner
	// AnnMigratedTo names the CSI driver that serves an object of an in-tree plugin; on claims and PersistentVolumes.
	AnnMigratedTo = storagehelpers.AnnMigratedTo
	// AnnBetaStorageClass is the older form of spec.storageClassName, and has precedence over it, even if empty.
	AnnBetaStorageClass = corev1.BetaStorageClassAnnotation
	// AnnSelectedNode is the node that the scheduler (or, in node deployment, an instance of ours) chose.
	AnnSelectedNode = storagehelpers.AnnSelectedNode
	// AnnAlphaSelectedNode is the older form of AnnSelectedNode, and read only if that is missing.
	AnnAlphaSelectedNode = "volume.alpha.kubernetes.io/selected-node"
	// AnnProvisioningInProgress is obsolete and removed from claims.
	AnnProvisioningInProgress = "provisioner.storage.kubernetes.io/provisioning-in-progress"
)

// Annotations of PersistentVolumes.
const (
	// AnnProvisionedBy is the provisioner of the StorageClass of a PersistentVolume.
	AnnProvisionedBy = storagehelpers.AnnDynamicallyProvisioned
	// The secret for DeleteVolume. Both are
	// always set on our PersistentVolumes; both empty means no secret.
	AnnDeletionSecretName      = "volume.kubernetes.io/provisioner-deletion-secret-name"
	AnnDeletionSecretNamespace = "volume.kubernetes.io/provisioner-deletion-secret-namespace"
	// The secret for ControllerModifyVolume; read by the resizer.
	AnnModifySecretName      = "volume.kubernetes.io/controller-modify-secret-name"
	AnnModifySecretNamespace = "volume.kubernetes.io/controller-modify-secret-namespace"
)

// AnnLastApplied is a copy of the object that kubectl apply stores.
const AnnLastApplied = corev1.LastAppliedConfigAnnotation

// AnnAllowVolumeModeChange on a VolumeSnapshotContent lets a restore change the volume mode.
const AnnAllowVolumeModeChange = "snapshot.storage.kubernetes.io/allow-volume-mode-change"

// LabelSnapshotNode on a VolumeSnapshotContent is the node that has the snapshot. Written by the snapshot controller.
const LabelSnapshotNode = "snapshot.storage.kubernetes.io/managed-by"

// Finalizers that we add and remove.
const (
	// FinalizerPV keeps a PersistentVolume until its volume is deleted.
	FinalizerPV = storagehelpers.PVDeletionProtectionFinalizer
	// FinalizerCloneSource keeps a claim while it is the source of a clone.
	FinalizerCloneSource = "provisioner.storage.kubernetes.io/cloning-protection"
	// FinalizerSnapshotSource keeps a VolumeSnapshot while it is restored from. It keeps only the object, not its data.
	FinalizerSnapshotSource = "provisioner.storage.kubernetes.io/volumesnapshot-as-source-protection"
	// FinalizerProvisioningInProgress is obsolete and removed from claims.
	FinalizerProvisioningInProgress = AnnProvisioningInProgress
)

// Annotations of the leader lease.
const (
	// AnnReleasedAt on the leader lease is when this program last released it.
	AnnReleasedAt = "provisioner.storage.kubernetes.io/released-at"
	// AnnForeignUntil on the leader lease is when this program last took it over from another program.
	AnnForeignUntil = "provisioner.storage.kubernetes.io/foreign-until"
)

// Labels of CSIStorageCapacity objects.
const (
	// LabelDriverName is the driver that an object is for.
	LabelDriverName = "csi.storage.k8s.io/drivername"
	// LabelManagedBy is the instance that manages the object.
	LabelManagedBy = "csi.storage.k8s.io/managed-by"
	// ManagedByBase is its value in central mode and its first part in node deployment.
	ManagedByBase = "external-provisioner"
)

// Annotations and labels of the Leases in which CreateVolume operations are recorded.
const (
	// AnnOperation is the recorded operation, as JSON. A Lease without it is free.
	AnnOperation = "provisioner.storage.kubernetes.io/operation"
	// AnnOperationStatus has what is known about the course of the operation, as JSON.
	AnnOperationStatus = "provisioner.storage.kubernetes.io/operation-status"
	// AnnForgetOperation ends the operation if set to "true". A volume that it may have created must be deleted by
	// hand, unless a PersistentVolume has it.
	AnnForgetOperation = "provisioner.storage.kubernetes.io/forget"
	// LabelOperationsOf is the driver whose operations the Lease is for: its name or, if that is not a valid label value, a hash.
	LabelOperationsOf = "provisioner.storage.kubernetes.io/operations-of"
	// LabelOperationsNode is a hash of the node's name, in node deployment.
	LabelOperationsNode = "provisioner.storage.kubernetes.io/operations-node"
)

// EventComponent is the source of events that other controllers than those of volumes record.
const EventComponent = "external-provisioner"

// Kinds and groups of data sources.
const (
	KindClaim     = "PersistentVolumeClaim"
	KindSnapshot  = "VolumeSnapshot"
	GroupSnapshot = "snapshot.storage.k8s.io"
)
