package deleter

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/events"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/optional"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// provisioner is everything that the deleter asks of the controller that creates volumes. It
// consists of several interfaces only because a published interface can't gain methods.
type provisioner interface {
	Creations
	Operations
	optional.CloneOperations
	optional.Rebinder
}

// Creations is the state of the controller that creates volumes. Its methods may be called concurrently.
type Creations interface {
	// PVExists is called before a PersistentVolume (PV) is deleted. The caller has locked its volume.
	PVExists(ctx context.Context, pv *corev1.PersistentVolume)
	// UnsavedPV returns the name of a PV that is about to be created with this handle for another
	// claim, or "" if there is none.
	UnsavedPV(handle string, claim types.UID) string
	// OperationEnded reports whether the claim's CreateVolume calls are no longer recorded in a
	// Lease. If it returns false, the callbacks of OnOperationChange run when that may have changed.
	OperationEnded(claim types.UID) bool
	OnOperationChange(changed func(claim types.UID))
}

// Operations are optional methods of a Creations, which provisioner.Controller implements. An
// operation consists of all CreateVolume calls for one claim.
type Operations interface {
	// UpcomingVolumes returns the volumes of other claims that are about to get a PV, and that may
	// have the data of v.
	UpcomingVolumes(v provisioning.Volume, claim types.UID) []provisioning.Volume
	// VolumeEnded is OperationEnded for the operation of the claim that has this volume name.
	VolumeEnded(claim types.UID, volumeName string) bool
	// Retain returns an error while a Lease may record an operation that would delete the volume of pv.
	Retain(pv *corev1.PersistentVolume) error
	// ReportPV tells the administrator to look for the volume of pv.
	ReportPV(ctx context.Context, pv *corev1.PersistentVolume, reason provisioning.ReportReason, event provisioning.Event)
}

// provisionerOf adds fallbacks for the optional interfaces that cfg.Creations lacks. This module's
// provisioner implements them all, but a program that embeds the deleter may pass an older one.
func provisionerOf(cfg Config) provisioner {
	fallback := fallbackCreations{cfg.Creations, cfg.Events}
	return struct {
		Creations
		Operations
		optional.CloneOperations
		optional.Rebinder
	}{
		Creations:       cfg.Creations,
		Operations:      partOf[Operations](cfg.Creations, fallback),
		CloneOperations: partOf[optional.CloneOperations](cfg.Creations, fallback),
		Rebinder:        partOf[optional.Rebinder](cfg.Creations, fallback),
	}
}

// partOf returns creations if it implements Part, and otherwise the fallback.
func partOf[Part any](creations Creations, fallback Part) Part {
	if part, ok := creations.(Part); ok {
		return part
	}
	return fallback
}

// fallbackCreations stands in for the parts of provisioner that a Creations lacks.
type fallbackCreations struct {
	creations Creations
	events    *events.Recorder
}

func (p fallbackCreations) UpcomingVolumes(v provisioning.Volume, claim types.UID) []provisioning.Volume {
	if name := p.creations.UnsavedPV(v.Handle, claim); name != "" {
		return []provisioning.Volume{{Name: name, Handle: v.Handle}}
	}
	return nil
}

func (p fallbackCreations) VolumeEnded(claim types.UID, _ string) bool {
	return p.creations.OperationEnded(claim)
}

func (p fallbackCreations) Retain(pv *corev1.PersistentVolume) error {
	if records, ok := p.creations.(interface {
		Retain(pv *corev1.PersistentVolume) error
	}); ok {
		return records.Retain(pv)
	}
	return nil
}

func (p fallbackCreations) ReportPV(
	_ context.Context, pv *corev1.PersistentVolume, _ provisioning.ReportReason, event provisioning.Event,
) {
	p.events.Record(pv, event)
}

func (fallbackCreations) AwaitRecords(context.Context) {}

func (fallbackCreations) Clones(*corev1.ObjectReference, time.Time) []guard.Clone { return nil }

// Circumstances returns the zero value, which is the safe answer. With it, a pending PVC protects
// its earlier volume from deletion in more cases, and never in fewer.
func (fallbackCreations) Circumstances(types.UID) rebind.Circumstances { return rebind.Circumstances{} }
