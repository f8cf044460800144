package cluster

import (
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

const (
	indexUID    = "uid"
	indexSource = "source"
	indexVolume = "volume"
	indexHandle = "handle"
	indexPath   = "path"
	indexNS     = "namespace"
)

func claimUIDs(obj any) ([]string, error) {
	if irrelevant(obj) {
		return nil, nil
	}
	return []string{string(identity(obj))}, nil
}

func claimSources(obj any) ([]string, error) {
	if short, ok := obj.(*shortClaim); ok && short.extra == nil {
		return nil, nil
	}
	if key := source.Key(asClaim(obj)); key != "" {
		return []string{key}, nil
	}
	return nil, nil
}

func claimVolumes(obj any) ([]string, error) {
	if name := askedVolume(obj); name != "" {
		return []string{name}, nil
	}
	return nil, nil
}

func attachmentVolumes(obj any) ([]string, error) {
	if attachment, ok := obj.(*storagev1.VolumeAttachment); ok && attachment.Spec.Source.PersistentVolumeName != nil {
		return []string{*attachment.Spec.Source.PersistentVolumeName}, nil
	}
	return nil, nil
}

// pvHandles is the index function for InformersConfig.Handle.
func (t *trimmer) pvHandles(obj any) ([]string, error) {
	if pv, ok := obj.(*corev1.PersistentVolume); ok {
		if handle := t.handle(pv); handle != "" {
			return []string{handle}, nil
		}
	}
	return nil, nil
}

// releasedPrefix comes before the path in the key for Informers.ReleasedPVsByPath. No path begins with a slash.
const releasedPrefix = "/released/"

// pvPaths is the index function for Informers.PVsByPath and ReleasedPVsByPath. Most drivers have no entry in it.
func pvPaths(obj any) ([]string, error) {
	pv, ok := obj.(*corev1.PersistentVolume)
	if !ok {
		return nil, nil
	}
	switch path := directory.OfPV(pv).Path; {
	case path == "":
		return nil, nil
	case volume.ShouldDelete(pv):
		return []string{path, releasedPrefix + path}, nil
	default:
		return []string{path}, nil
	}
}
