package remedy

import (
	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// Retain sets the reclaim policy Retain. A late paste keeps a volume that was meant to be deleted.
func Retain(pvName string) hint.Line {
	// The patch is YAML, because the shells of Windows drop the double quotes of JSON.
	return hint.Spell(`kubectl patch pv %s -p "spec: {persistentVolumeReclaimPolicy: Retain}"`, pvName)
}

// ExcludeVolume keeps a volume from being rebound. A late paste excludes it even if its PVC has got
// it back, so that the next reinstall gets another volume. The message must say so.
func ExcludeVolume(pvName string) hint.Line {
	return hint.Spell("kubectl annotate --overwrite pv %s "+optOut, pvName)
}

// RetryDeletion ends the backoff of a failed deletion. A late paste is harmless, because the sidecar
// checks again whether the volume may be deleted.
func RetryDeletion(pvName string) hint.Line {
	return hint.Spell("kubectl annotate pv %s "+retryNow, pvName)
}

// CreateVolume creates a PersistentVolume from a manifest that the user has saved as NAME.json. A late
// paste fails while the name is taken. Otherwise it brings back a PersistentVolume with Retain.
func CreateVolume(pvName string) hint.Line { return hint.Spell("kubectl create -f %s.json", pvName) }

const (
	optOut = wellknown.AnnRebind + "=false"
	// Any change of an object ends its backoff, also with external-provisioner, so the value has to
	// differ each time the command runs.
	retryNow = "--overwrite retry-requested=$(date +%%s.%%N)"
)
