package deleter

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/events"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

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
