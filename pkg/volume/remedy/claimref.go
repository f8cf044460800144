package remedy

import (
	"encoding/json"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
)

// Bind gives a volume that has a claimRef to a PVC that is waiting for it. It sets the UID, because
// a PVC from saved YAML stays Lost without that. A late paste fails once the claimRef has changed.
// If only the PVC is gone, the volume stays Released, and its delete delay continues.
func Bind(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) hint.Line {
	return jsonPatch(pv.Name, changeClaimRef(pv, referenceTo(claim)))
}

// ClaimInScript is the first step of a script that brings a deleted PVC back. It binds the volume to
// the PVC that is waiting for it or, if that is nil, reserves the volume for its old name.
//
// It also succeeds if the claimRef is already as wanted, so that an interrupted script can run
// again. A late paste fails once the claimRef has changed in any other way.
func ClaimInScript(pv *corev1.PersistentVolume, waiting *corev1.PersistentVolumeClaim) hint.Line {
	wanted := corev1.ObjectReference{Namespace: pv.Spec.ClaimRef.Namespace, Name: pv.Spec.ClaimRef.Name}
	if waiting != nil {
		wanted = referenceTo(waiting)
	}
	return jsonPatch(pv.Name, changeClaimRef(pv, wanted)).Or(jsonPatch(pv.Name, testClaimRef(wanted)))
}

// RestoreClaimRef reserves a volume whose claimRef somebody has removed. It sets Retain, because a
// wrong guess would otherwise end with another tenant's data erased. A late paste fails once the
// volume has a claimRef again.
func RestoreClaimRef(pvName, namespace, claim string) hint.Line {
	return jsonPatch(pvName, []operation{
		{Op: "test", Path: claimRefPath, Value: null},
		set(policyPath, corev1.PersistentVolumeReclaimRetain),
		set(claimRefPath, corev1.ObjectReference{Namespace: namespace, Name: claim}),
	})
}

const (
	claimRefPath = "/spec/claimRef"
	policyPath   = "/spec/persistentVolumeReclaimPolicy"
	phasePath    = "/status/phase"
)

func annotationPath(key string) string {
	return "/metadata/annotations/" + strings.ReplaceAll(key, "/", "~1")
}

// changeClaimRef returns a patch that applies only to the claimRef that the volume has now. It
// writes only the fields that change, because it has to fit into an event. It must leave the shield
// alone: until the phase follows, external-provisioner would erase the volume.
func changeClaimRef(pv *corev1.PersistentVolume, wanted corev1.ObjectReference) []operation {
	old := *pv.Spec.ClaimRef
	patch := testClaimRef(old)

	if wanted.Namespace != old.Namespace {
		patch = append(patch, set(claimRefPath+"/namespace", wanted.Namespace))
	}
	if wanted.Name != old.Name {
		patch = append(patch, set(claimRefPath+"/name", wanted.Name))
	}
	// The API server drops an empty field. Unlike "remove", that also works if the field is missing.
	patch = append(patch, set(claimRefPath+"/uid", wanted.UID), set(claimRefPath+"/resourceVersion", ""))

	// With this annotation, Kubernetes clears the claimRef if the PVC gets another volume, and then
	// any PVC can take the data.
	if metav1.HasAnnotation(pv.ObjectMeta, storagehelpers.AnnBoundByController) {
		patch = append(patch, operation{Op: "remove", Path: annotationPath(storagehelpers.AnnBoundByController)})
	}
	return patch
}

// testClaimRef returns the operations that fail unless the volume has that claimRef.
func testClaimRef(ref corev1.ObjectReference) []operation {
	if ref.UID != "" {
		return []operation{test(claimRefPath+"/uid", ref.UID)}
	}

	// A reservation has no UID, so only its names tell it from a reservation for another PVC.
	return []operation{
		{Op: "test", Path: claimRefPath + "/uid", Value: null},
		test(claimRefPath+"/namespace", ref.Namespace),
		test(claimRefPath+"/name", ref.Name),
	}
}

func referenceTo(claim *corev1.PersistentVolumeClaim) corev1.ObjectReference {
	return corev1.ObjectReference{Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID}
}

// operation is one step of a JSON patch. The API server applies all steps or none.
type operation struct {
	Op    string          `json:"op"`
	Path  string          `json:"path"`
	Value json.RawMessage `json:"value,omitempty"`
}

// null is the value with which a test requires a field to be missing.
var null = json.RawMessage("null")

func test[T ~string](path string, value T) operation {
	encoded, _ := json.Marshal(value) // Every string can be marshaled.
	return operation{Op: "test", Path: path, Value: encoded}
}

func set[T ~string | corev1.ObjectReference](path string, value T) operation {
	encoded, _ := json.Marshal(value) // It has only strings.
	return operation{Op: "add", Path: path, Value: encoded}
}

func jsonPatch(pvName string, patch []operation) hint.Line {
	encoded, _ := json.Marshal(patch) // Its values are valid JSON.
	return hint.Spell("kubectl patch pv %s", pvName).AddJSONPatch(string(encoded))
}
