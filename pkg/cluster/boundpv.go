package cluster

import (
	"fmt"
	"path"
	"time"
	"unique"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// boundPV is the compact form in which the cache stores a CSI PersistentVolume of this driver that
// is Bound and isn't being deleted. Only the fields that differ from volume to volume are kept
// separately. The others are in a template that similar volumes share.
type boundPV struct {
	compact
	created seconds
	// boundAt is the status.lastPhaseTransitionTime of the PersistentVolume.
	boundAt seconds

	// template is the rest of the PersistentVolume, encoded in protobuf. Equal templates are stored
	// only once. Even a template that isn't shared is smaller than the decoded structs.
	template unique.Handle[string]
	// affinity is the node affinity in the same form, or zero if there is none. As part of the
	// template, it would multiply the number of templates by the number of nodes.
	affinity unique.Handle[string]
}

// These are the packed fields of a boundPV.
const (
	boundHandle = firstOwnField + iota
	boundClaimNamespace
	boundClaimName
	boundClaimUID
	// The last element of the path is a separate field, because other fields usually contain it.
	boundPathParent
	boundPathEnd
	// The results of takeOwnValues follow, first for the annotations and then for the attributes.
	boundOwnValues
)

func (b *boundPV) handle() string         { return b.fields.field(boundHandle) }
func (b *boundPV) claimNamespace() string { return b.fields.field(boundClaimNamespace) }
func (b *boundPV) claimName() string      { return b.fields.field(boundClaimName) }
func (b *boundPV) claimUID() string       { return b.fields.field(boundClaimUID) }

func (b *boundPV) claimRef() *corev1.ObjectReference {
	return claimRef(b.claimNamespace(), b.claimName(), b.claimUID())
}

// path is the volume's directory on a file server, if any. It is kept separately so that the index of
// paths doesn't have to decode the template.
func (b *boundPV) path() string {
	return b.fields.field(boundPathParent) + b.fields.field(boundPathEnd)
}

// isSimplyInUse reports whether a CSI volume can be stored as a boundPV.
func (t *trimmer) isSimplyInUse(pv *corev1.PersistentVolume) bool {
	isBound := pv.Status.Phase == corev1.VolumeBound && pv.Spec.ClaimRef != nil
	hasOurHandle := t.handle(pv) == pv.Spec.CSI.VolumeHandle
	return isBound && hasOurHandle && pv.DeletionTimestamp == nil && !deletions.MayHaveBegun(pv)
}

// newBoundPV converts a result of trimmedPV. It clears fields of pv, which must not be used afterwards.
func newBoundPV(pv *corev1.PersistentVolume) (*boundPV, error) {
	pathParent, pathEnd := path.Split(directory.OfPV(pv).Path)
	claim := take(&pv.Spec.ClaimRef)
	ownNames := []string{pv.Name, claim.Namespace, claim.Name, string(claim.UID), pathEnd}

	fields := make([]string, 0, 12) // This buffer stays on the stack.
	fields = append(fields, take(&pv.Spec.CSI.VolumeHandle), claim.Namespace, claim.Name, string(claim.UID))
	fields = append(fields, pathParent, pathEnd)
	fields = append(fields, takeOwnValues(pv.Annotations, ownNames)...)
	fields = append(fields, takeOwnValues(pv.Spec.CSI.VolumeAttributes, ownNames)...)
	bound := &boundPV{
		compact: newCompact(pv, pv.Name, fields...),
		created: secondsOf(take(&pv.CreationTimestamp)),
		boundAt: secondsOf(ptr.Deref(take(&pv.Status.LastPhaseTransitionTime), metav1.Time{})),
	}
	pv.Name = ""
	pv.UID = ""
	pv.ResourceVersion = ""

	var err error
	if affinity := take(&pv.Spec.NodeAffinity); affinity != nil {
		bound.affinity, err = encodeShared(affinity)
	}
	if err == nil {
		bound.template, err = encodeShared(pv)
	}
	if err != nil {
		return nil, fmt.Errorf("encode PersistentVolume %q for the cache: %w", bound.pvName(), err)
	}
	return bound, nil
}

// take returns the value of a field, and clears the field.
func take[T any](field *T) (value T) {
	value, *field = *field, value
	return value
}

// pv converts b back to a PersistentVolume, which shares its maps, slices and node affinity with
// other volumes.
func (b *boundPV) pv() *corev1.PersistentVolume {
	template := decodeShared(decodedTemplates, b.template)
	pv := template.pv
	pv.Name = b.pvName()
	pv.UID = b.uid()
	pv.ResourceVersion = b.resourceVersion()
	pv.CreationTimestamp = b.created.time()
	pv.Spec.ClaimRef = b.claimRef()
	if boundAt := b.boundAt.time(); !boundAt.IsZero() {
		pv.Status.LastPhaseTransitionTime = &boundAt
	}
	if b.affinity != (unique.Handle[string]{}) {
		pv.Spec.NodeAffinity = decodeShared(decodedAffinities, b.affinity)
	}

	source := *pv.Spec.CSI // The struct is copied, because the decoded template is shared.
	source.VolumeHandle = b.handle()
	source.VolumeAttributes = template.attributes.filled(b.fields, boundOwnValues+len(template.annotations.gaps))
	pv.Annotations = template.annotations.filled(b.fields, boundOwnValues)
	pv.Spec.CSI = &source
	return &pv
}

// seconds is a time with the precision that the API has, in a third of the space of a metav1.Time.
type seconds int64

func secondsOf(t metav1.Time) seconds { return seconds(t.Unix()) }

func (s seconds) time() metav1.Time {
	if t := time.Unix(int64(s), 0); !t.IsZero() {
		return metav1.Time{Time: t}
	}
	return metav1.Time{} // This has no time zone, as in a decoded object.
}

// These keep recent templates and affinities in decoded form, so that reading many similar volumes
// decodes each only once. Like the encoded forms, they are global to the process. The numbers are the
// approximate sizes of their structs and maps.
var (
	decodedTemplates  = newDecodedMessages[*pvTemplate](2048)
	decodedAffinities = newDecodedMessages[*corev1.VolumeNodeAffinity](256)
)
