package cluster

import (
	"fmt"
	"unique"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// boundPV is the compact form in which the cache stores a CSI PersistentVolume of this driver that
// is Bound and isn't being deleted. Only the fields that differ from volume to volume are kept
// separately. The others are in a template that similar volumes share.
type boundPV struct {
	name            string
	uid             string
	resourceVersion string
	handle          string
	claimName       string
	claimUID        string
	claimNamespace  unique.Handle[string]
	created         metav1.Time
	// boundAt is the status.lastPhaseTransitionTime of the PersistentVolume.
	boundAt metav1.Time

	// path is the volume's directory on a file server, if any. It is kept separately so that the
	// index of paths doesn't have to decode the template.
	path string

	// template is the rest of the PersistentVolume, encoded in protobuf. Equal templates are stored
	// only once. Even a template that isn't shared is smaller than the decoded structs.
	template unique.Handle[string]
}

// isSimplyInUse reports whether a CSI volume can be stored as a boundPV.
func (t *trimmer) isSimplyInUse(pv *corev1.PersistentVolume) bool {
	isBound := pv.Status.Phase == corev1.VolumeBound && pv.Spec.ClaimRef != nil
	hasOurHandle := t.handle(pv) == pv.Spec.CSI.VolumeHandle
	return isBound && hasOurHandle && pv.DeletionTimestamp == nil && !deletions.MayHaveBegun(pv)
}

// newBoundPV converts a result of trimmedPV. It clears fields of pv, which must not be used afterwards.
func newBoundPV(pv *corev1.PersistentVolume) (*boundPV, error) {
	path := directory.OfPV(pv).Path
	claim := take(&pv.Spec.ClaimRef)
	compact := &boundPV{
		name:            take(&pv.Name),
		uid:             string(take(&pv.UID)),
		resourceVersion: take(&pv.ResourceVersion),
		handle:          take(&pv.Spec.CSI.VolumeHandle),
		path:            path,
		claimNamespace:  unique.Make(claim.Namespace),
		claimName:       claim.Name,
		claimUID:        string(claim.UID),
		created:         take(&pv.CreationTimestamp),
	}
	if !pv.Status.LastPhaseTransitionTime.IsZero() {
		compact.boundAt = *take(&pv.Status.LastPhaseTransitionTime)
	}

	rest, err := pv.Marshal()
	if err != nil {
		return nil, fmt.Errorf("encode PersistentVolume %q for the cache: %w", compact.name, err)
	}
	compact.template = unique.Make(string(rest))
	return compact, nil
}

// take returns the value of a field, and clears the field.
func take[T any](field *T) (value T) {
	value, *field = *field, value
	return value
}

// GetObjectMeta implements metav1.ObjectMetaAccessor, which the informer needs.
func (b *boundPV) GetObjectMeta() metav1.Object {
	return &metav1.ObjectMeta{Name: b.name, UID: types.UID(b.uid), ResourceVersion: b.resourceVersion}
}

// pv converts b back to a PersistentVolume, which shares its maps, slices and node affinity with
// other volumes.
func (b *boundPV) pv() *corev1.PersistentVolume {
	pv := *decodedTemplates.get(b.template, b.decodeTemplate)
	pv.Name = b.name
	pv.UID = types.UID(b.uid)
	pv.ResourceVersion = b.resourceVersion
	pv.CreationTimestamp = b.created

	pv.Spec.ClaimRef = claimRef(b.claimNamespace.Value(), b.claimName, b.claimUID)
	pv.Spec.CSI = new(*pv.Spec.CSI) // Copy the struct, because the decoded template is shared.
	pv.Spec.CSI.VolumeHandle = b.handle
	if !b.boundAt.IsZero() {
		pv.Status.LastPhaseTransitionTime = new(b.boundAt)
	}
	return &pv
}

func (b *boundPV) decodeTemplate() *corev1.PersistentVolume {
	var pv corev1.PersistentVolume
	if err := pv.Unmarshal([]byte(b.template.Value())); err != nil {
		panic(err) // Only newBoundPV writes templates.
	}
	return &pv
}

// decodedTemplateBytes is the approximate size of the structs and maps of a decoded template.
const decodedTemplateBytes = 2 << 10

// decodedTemplates keeps a few hundred recent templates in decoded form, so that reading many
// similar volumes decodes their template only once. Like the templates, it is global to the process.
var decodedTemplates = newInterner[unique.Handle[string], *corev1.PersistentVolume](
	func(template unique.Handle[string]) int { return len(template.Value()) + decodedTemplateBytes })
