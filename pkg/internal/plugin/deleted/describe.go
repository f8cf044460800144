package deleted

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
)

// maxDescribed limits the volumes that are described for one name. Hourly backups leave dozens.
const maxDescribed = 5

// Describer gives the answer of the command deleted for single PVCs, so that explain agrees with it. It reads the cluster
// at most once.
type Describer struct {
	Options *options.Options
	// Namespace is that of all PVCs that will be described, or empty if they can be in any.
	Namespace string
	// PVs are all PersistentVolumes of the cluster, which the caller has already listed.
	PVs []*corev1.PersistentVolume
	// Namespaces returns those that the caller has read, which saves a request for each PVC.
	Namespaces func() (map[string]*corev1.Namespace, error)

	connection *connection
	snapshot   *snapshot
}

// Description is what deleted says about a PVC name.
type Description struct {
	Paragraphs []string
	// Terminating reports that the PVC counts as deleted but still has its volume, whose fate the paragraphs include.
	Terminating bool
}

// Describe returns the description, which is empty for most PVCs. claim has the name now, and is nil if no PVC does.
func (d *Describer) Describe(ctx context.Context, name types.NamespacedName, claim *corev1.PersistentVolumeClaim) (_ Description, err error) {
	if d.connection == nil {
		if d.connection, err = connect(ctx, d.Options, false); err != nil {
			return Description{}, err
		}
	}
	if d.snapshot == nil {
		if !d.mayBeListed(ctx, name, claim) {
			return Description{}, nil
		}
		listed := func(context.Context, *connection) ([]*corev1.PersistentVolume, error) { return d.PVs, nil }
		if d.snapshot, err = readWith(ctx, d.connection, d.Options, d.Namespace, listed); err != nil {
			return Description{}, withRole(err)
		}
	}
	return d.snapshot.describe(name), nil
}

// mayBeListed reports whether there is anything to describe. It spares a healthy PVC the search for sidecars, which
// lists all pods of the cluster.
func (d *Describer) mayBeListed(ctx context.Context, name types.NamespacedName, claim *corev1.PersistentVolumeClaim) bool {
	s := snapshot{
		inventory: &locate.Inventory{}, namespace: name.Namespace, pvs: d.PVs,
		claims: map[types.NamespacedName]*corev1.PersistentVolumeClaim{name: claim},
	}
	if known, _ := d.Namespaces(); known[name.Namespace] != nil {
		s.namespaces = map[string]namespaceFacts{name.Namespace: s.factsOf(known[name.Namespace])}
	} else {
		s.readNamespaces(ctx, d.connection)
	}
	s.indexClaims()
	return slices.ContainsFunc(s.namesakes(name.Namespace, name.Name), (*volume).lacksClaim)
}

func (s *snapshot) describe(name types.NamespacedName) (d Description) {
	var listed []*volume
	var notes []string
	for _, v := range s.namesakes(name.Namespace, name.Name) {
		if v.claim != name {
			notes = append(notes, fmt.Sprintf("PersistentVolume %s was rescued from a PVC of this name as PVC %s.", v.pv.Name, v.claim.Name))
		}
		if v.lacksClaim() {
			notes = appendNew(notes, v.lossNote())
		}
		// A claim that waits for the volume in its spec has that as its cause already.
		isRequested := s.claims[name] != nil && s.claims[name].Spec.VolumeName == v.pv.Name && v.heldBy == nil
		if v.lacksClaim() && !isRequested {
			listed, notes = append(listed, v), appendNew(notes, v.sidecarNote())
			d.Terminating = d.Terminating || (v.state == terminating && v.claim == name)
		}
	}
	if len(listed) > 1 {
		d.Paragraphs = []string{"Several volumes have had this name, and the newest may be an empty replacement."}
	}
	// The latest release comes first, because that is most likely the accident. A reserved volume has lost that time.
	releasedAt := func(v *volume) time.Time { return cmp.Or(v.releasedAt(s.now), s.now) }
	slices.SortStableFunc(listed, func(a, b *volume) int { return releasedAt(b).Compare(releasedAt(a)) })
	for _, v := range listed[:min(len(listed), maxDescribed)] {
		d.Paragraphs = append(d.Paragraphs, s.describeVolume(v))
	}
	if more := len(listed) - maxDescribed; more > 0 {
		d.Paragraphs = append(d.Paragraphs, fmt.Sprintf("To list %d more, run %s", more, hint.Plugin("deleted -o wide -n "+name.Namespace)))
	}
	d.Paragraphs = append(d.Paragraphs, notes...)
	return d
}

func (s *snapshot) describeVolume(v *volume) string {
	deletion, cause, _ := v.deletion(s.now)
	pv := fmt.Sprintf("PersistentVolume %s (%s, created %s)", v.pv.Name, v.pv.Spec.Capacity.Storage(), timeCell(waits.CreatedAt(v.pv)))
	undelete := hint.Command(remedy.UndeleteClaims(v.claim.Namespace, v.claim.Name))
	earlier := "An earlier PVC of this name left behind " + pv + ": " + cause + "."
	claim := s.claims[v.claim]
	isPending := claim != nil && claim.Spec.VolumeName == ""
	needsOnlyAClaim := v.state == reserved && (claim == nil || isPending)
	awaitsRebinding := isPending && rebind.Offers(v.class, v.pv) // The cause of that wait has its own advice.
	switch {
	case v.needsCopy(): // Its note has the advice.
		return "The data of the deleted PVC is on " + pv + ": " + cause + "."
	case v.state == terminating:
		return "PVC " + v.claim.Name + " is being deleted: once its pods are gone, " + v.afterPodExit().Text + ". If that was an accident, first run " + undelete
	case v.heldBy != nil:
		return "The deleted PVC still has " + pv + ": " + cause + ". For the next step, run " + undelete
	case s.isLeftOver(v):
		return pv + " is left over from a rescue or a migration: " + cause + "."
	case deletion == deletionBegun:
		return earlier + " Its data may be gone."
	case needsOnlyAClaim, awaitsRebinding, v.loss != "":
		return earlier
	}
	return earlier + " To get its data back, run " + hint.Command(remedy.UndeleteVolumes(v.pv.Name))
}

// isLeftOver reports whether a migration or a rescue has replaced the released volume. That still holds after a second
// accident has released the rescued volume too.
func (s *snapshot) isLeftOver(v *volume) bool {
	replaced := func(other *volume) bool {
		wasUsedLater := other.state == inUse || other.releasedAt(s.now).After(v.releasedAt(s.now))
		return other.lastReceipt.From != "" && wasUsedLater
	}
	return v.state == released && (s.isPassedOver(v, request{}) || slices.ContainsFunc(s.byClaim[v.claim], replaced))
}
