package deleted

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// request asks for one volume, by its name or by that of its claim.
type request struct {
	query.Object
	asClaim        string
	trustNamespace bool
}

// plan is what undelete does with a volume.
type plan struct {
	*volume
	// target is the name that gets the volume, and existing the claim of that name; nil for none.
	target   types.NamespacedName
	existing *corev1.PersistentVolumeClaim
	// binds reports that the existing claim asks for the volume, and creates that the command creates the claim.
	binds, creates bool
	// writes is false if the PersistentVolume is as wanted already.
	writes bool
	safe   safety
}

// errBound is the refusal of a volume whose claim exists.
var errBound = errors.New("it is bound")

// choose returns the volume that is meant. It never chooses among several.
func (s *snapshot) choose(r request) (*volume, error) {
	if r.PV != "" {
		if named := s.volumes(func(v *volume) bool { return v.pv.Name == r.PV }); len(named) > 0 {
			return named[0], nil
		}
		return nil, errors.New("the PersistentVolume is gone, or belongs to no CSI driver")
	}
	namesakes := func(claim string) []*volume {
		return s.byClaim[types.NamespacedName{Namespace: r.Namespace, Name: claim}]
	}
	// A repeat means the same volume as the first run, although that is bound or has another name by now. Otherwise it
	// would take the one that is left, such as the empty volume that the application has had meanwhile.
	for _, v := range namesakes(cmp.Or(r.asClaim, r.Claim)) {
		if done := v.receipt(); done.From == r.Claim && (done.To != "" || v.state == inUse) {
			return v, nil
		}
	}
	all := namesakes(r.Claim)
	candidates := slices.DeleteFunc(slices.Clone(all), func(v *volume) bool { return v.state == inUse })
	switch {
	case len(candidates) == 1:
		return candidates[0], nil
	case len(candidates) > 1:
		return nil, severalError(candidates)
	case len(all) > 0: // The plan says why that one is refused.
		return all[0], nil
	}
	return nil, errors.New(`no PersistentVolume of a CSI driver is left of this claim; "deleted -A" lists all that are`)
}

// severalError has the volumes among which the user must choose.
type severalError []*volume

func (e severalError) Error() string {
	return fmt.Sprintf("%d volumes have had this name; choose one as pv/VOLUME", len(e))
}

// plan returns what to do with the volume, or why it is refused.
func (s *snapshot) plan(v *volume, r request) (plan, error) {
	target := types.NamespacedName{Namespace: v.claim.Namespace, Name: cmp.Or(r.asClaim, v.claim.Name)}
	p := plan{volume: v, target: target, existing: s.claims[target], safe: v.safety(s.now)}
	p.binds = p.existing != nil && p.existing.Spec.VolumeName == v.pv.Name
	p.creates = p.existing == nil && r.asClaim != ""
	if err := p.checkVolume(); err != nil || v.state == inUse {
		return p, err
	}
	if err := cmp.Or(p.checkTarget(r), checkNoRival(s.pvs, v.pv.Name, target)); err != nil {
		return p, err
	}
	givesAccess := v.state == released || p.binds || p.creates
	p.writes = givesAccess || metav1.HasAnnotation(v.pv.ObjectMeta, storagehelpers.AnnBoundByController)
	if distrust := s.distrust(v); distrust != "" && givesAccess && !r.trustNamespace {
		return p, fmt.Errorf("%s. If they may have it, add --trust-namespace", distrust)
	}
	return p, nil
}

func (p plan) checkVolume() error {
	isRepeat := p.binds && p.receipt().To == p.target.Name
	switch {
	case p.state == inUse && p.binds && p.existing.DeletionTimestamp != nil:
		return fmt.Errorf("it is still bound to claim %s, which is being deleted; repeat the command when that is gone", p.claim)
	case p.state == inUse && !isRepeat:
		return fmt.Errorf("%w to claim %s", errBound, p.claim)
	case p.pv.DeletionTimestamp != nil:
		return errors.New("the PersistentVolume is being deleted, which cannot be undone")
	case p.deletionBegun():
		return fmt.Errorf("its deletion has begun (annotation %s), so its data may be gone", wellknown.AnnDeletionBegun)
	}
	return nil
}

func (p plan) checkTarget(r request) error {
	switch {
	case p.existing == nil:
	case r.asClaim != "" && !p.binds:
		return fmt.Errorf("claim %s exists already; give --as-claim another name", p.target)
	case p.existing.DeletionTimestamp != nil && !hasOtherVolume(p.existing, p.pv):
		// Kubernetes would bind the two, and the countdown would begin again behind the user's back.
		return fmt.Errorf("claim %s is being deleted; repeat the command when it is gone, or use --as-claim", p.target)
	}
	return nil
}

// checkNoRival returns an error if another volume is reserved for the claim. Kubernetes would give it either.
func checkNoRival(all []*corev1.PersistentVolume, pvName string, claim types.NamespacedName) error {
	for _, other := range all {
		if guard.ClaimOf(other) == claim && other.Spec.ClaimRef.UID == "" && other.Name != pvName && other.DeletionTimestamp == nil {
			return fmt.Errorf("PersistentVolume %s is reserved for claim %s; give one of the two another name with --as-claim", other.Name, claim)
		}
	}
	return nil
}

// distrust says who could get the data if the namespace may be another tenant's; "" if it is that of the deleted claim.
func (s *snapshot) distrust(v *volume) string {
	name := v.claim.Namespace
	switch namespace := s.namespaces[name]; {
	case namespace.missing:
		return "namespace " + name + " is gone or being deleted, so whoever creates a namespace of that name could get the data"
	case namespace.err != nil:
		return fmt.Sprintf("namespace %s may be younger than the volume (%s), and whoever may create claims or pods there could get the data",
			name, waits.Unreadable("get namespaces", namespace.err))
	case v.pv.CreationTimestamp.Time.Before(namespace.created):
		return "namespace " + name + " is younger than the volume, and whoever may create claims or pods there now could get the data"
	}
	return ""
}

// newReceipt returns the value of wellknown.AnnUndeleted after the write.
func (p plan) newReceipt() (string, error) {
	r := receipt{From: p.claim.Name, SafeUntil: p.safe.until}
	if p.binds || p.creates {
		r.To = p.target.Name
	}
	if earlier := p.receipt(); earlier.To == p.target.Name { // This run finishes an earlier one.
		r.From, r.To = earlier.From, earlier.To
	}
	text, err := json.Marshal(r)
	return string(text), err
}

// mergePatch is a JSON merge patch of a PersistentVolume, in which nil removes a key.
type mergePatch struct {
	Metadata struct {
		ResourceVersion string             `json:"resourceVersion,omitempty"`
		Annotations     map[string]*string `json:"annotations"`
	} `json:"metadata"`
	Spec struct {
		ClaimRef map[string]*string `json:"claimRef"`
	} `json:"spec,omitzero"`
}

// patch returns the write for the version that was judged. The deleter's mark is conditional too, so only one succeeds.
func (p plan) patch() ([]byte, error) {
	text, err := p.newReceipt()
	if err != nil {
		return nil, err
	}
	var patch mergePatch
	patch.Metadata.ResourceVersion = p.pv.ResourceVersion
	patch.Metadata.Annotations = map[string]*string{
		wellknown.AnnUndeleted: &text,
		// With this annotation, Kubernetes offers the volume to all claims if its own gets another one.
		storagehelpers.AnnBoundByController: nil,
		// Only an outdated mark gets here, which a repeat could not tell from a valid one.
		wellknown.AnnDeletionBegun: nil,
	}
	patch.Spec.ClaimRef = map[string]*string{"name": &p.target.Name, "uid": nil, "resourceVersion": nil}
	if p.binds { // Without its UID, a claim from saved YAML stays Lost.
		patch.Spec.ClaimRef["uid"] = new(string(p.existing.UID))
	}
	return json.Marshal(patch)
}

// receiptPatch returns a write of the receipt alone, for any version.
func (p plan) receiptPatch() ([]byte, error) {
	text, err := p.newReceipt()
	if err != nil {
		return nil, err
	}
	var patch mergePatch
	patch.Metadata.Annotations = map[string]*string{wellknown.AnnUndeleted: &text}
	return json.Marshal(patch)
}
