package cluster

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
)

func TestVolumesThatShareATemplateKeepTheirHandles(t *testing.T) {
	t.Parallel()
	trim := newTrimmer(testDriver, "")
	store := func(handle string) *boundPV {
		pv := fullPV(testDriver)
		pv.Name, pv.Spec.CSI.VolumeHandle = "pv-"+handle, handle
		return mustTrim(t, trim.pv, pv).(*boundPV)
	}
	a, b := store("a"), store("b")
	if a.template != b.template {
		t.Fatal("the volumes don't share a template")
	}

	first, second := a.pv().Spec.CSI, b.pv().Spec.CSI
	if first.VolumeHandle != "a" || second.VolumeHandle != "b" {
		t.Errorf("handles %q and %q, want a and b", first.VolumeHandle, second.VolumeHandle)
	}
}

func TestPVsOfAClaimNameAreInItsNamespace(t *testing.T) {
	t.Parallel()
	for _, phase := range []corev1.PersistentVolumePhase{corev1.VolumeBound, corev1.VolumeReleased} {
		var objects []runtime.Object
		namespaces := []string{"one", "two"}
		for _, namespace := range namespaces {
			pv := fullPV(testDriver)
			pv.Name, pv.Spec.ClaimRef.Namespace, pv.Status.Phase = namespace, namespace, phase
			objects = append(objects, pv)
		}
		i, _ := running(t, InformersConfig{}, objects...)

		for _, namespace := range namespaces {
			var names []string
			for _, pv := range i.PVsOfClaimName("fast", types.NamespacedName{Namespace: namespace, Name: "c"}) {
				names = append(names, pv.Name)
			}
			if len(names) != 1 || names[0] != namespace {
				t.Errorf("%s/c has the %s PersistentVolumes %q, want only %q", namespace, phase, names, namespace)
			}
		}
	}
}

// KubeVirt marks the target of an upload with an empty annotation. Such a claim must not get an
// earlier volume, which the upload would overwrite.
func TestShortClaimKeepsAnEmptyAnnotation(t *testing.T) {
	t.Parallel()
	const uploadTarget = "cdi.kubevirt.io/storage.upload.target"
	claim := fullClaim("other.test")
	claim.Annotations[uploadTarget], claim.Spec.VolumeName, claim.Status.Phase = "", "", corev1.ClaimPending

	stored := trimmedClaim(t, claim).(*shortClaim).claim()
	if _, kept := stored.Annotations[uploadTarget]; !kept {
		t.Errorf("the stored claim has the annotations %q", stored.Annotations)
	}
}
