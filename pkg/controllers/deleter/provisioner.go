package deleter

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/events"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Creations is the state of the controller that creates volumes. Its methods may be called concurrently.
type Creations interface {
	// PVExists is called before a PersistentVolume is deleted. The caller holds the lock of its volume.
	PVExists(ctx context.Context, pv *corev1.PersistentVolume)
	// UnsavedPV returns the name of a PersistentVolume of another claim that is about to be created for the volume with
	// the handle; "" if there is none.
	UnsavedPV(handle string, claim types.UID) string
	// OperationEnded reports whether no Lease records the operation that created the volume of the claim. If it returns
	// false, the functions of OnOperationChange are called when that may have changed.
	OperationEnded(claim types.UID) bool
	OnOperationChange(changed func(claim types.UID))
}

// Operations is what the deleter asks of a Creations that offers it, as provisioner.Controller does.
type Operations interface {
	// UpcomingVolumes returns the volumes of other claims that are about to get a PersistentVolume and may have the data
	// of v.
	UpcomingVolumes(v provisioning.Volume, claim types.UID) []provisioning.Volume
	// VolumeEnded is OperationEnded for the operation of the claim that has this volume name.
	VolumeEnded(claim types.UID, volumeName string) bool
	// Retain returns an error while a Lease may have an operation that would delete the volume of pv.
	Retain(pv *corev1.PersistentVolume) error
	// ReportPV tells the administrator to look for the volume of pv.
	ReportPV(ctx context.Context, pv *corev1.PersistentVolume, reason provisioning.ReportReason, event provisioning.Event)
}

// operationsOf returns cfg.Creations as Operations. That of an embedding program may have been written without them.
func operationsOf(cfg Config) Operations {
	if operations, ok := cfg.Creations.(Operations); ok {
		return operations
	}
	return plainCreations{cfg.Creations, cfg.Events}
}

// plainCreations implements Operations with the methods of Creations.
type plainCreations struct {
	creations Creations
	events    *events.Recorder
}

func (p plainCreations) UpcomingVolumes(v provisioning.Volume, claim types.UID) []provisioning.Volume {
	if name := p.creations.UnsavedPV(v.Handle, claim); name != "" {
		return []provisioning.Volume{{Name: name, Handle: v.Handle}}
	}
	return nil
}

func (p plainCreations) VolumeEnded(claim types.UID, _ string) bool {
	return p.creations.OperationEnded(claim)
}

func (p plainCreations) Retain(pv *corev1.PersistentVolume) error {
	if records, ok := p.creations.(interface {
		Retain(pv *corev1.PersistentVolume) error
	}); ok {
		return records.Retain(pv)
	}
	return nil
}

func (p plainCreations) ReportPV(_ context.Context, pv *corev1.PersistentVolume, _ provisioning.ReportReason, event provisioning.Event) {
	p.events.Record(pv, event)
}
