package deleted

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// maxDescribed limits the volumes that are described for one name. Hourly backups leave dozens.
const maxDescribed = 5

// Describer gives the answer of the command deleted for single PVCs, so that explain agrees with
// that command. It reads the cluster at most once.
type Describer struct {
	Options *options.Options
	// Namespace is the namespace of all PVCs that will be described, or "" if they can be in any.
	Namespace string
	// Listed must have the PVs. It may have the PVCs only if Namespace is "".
	Listed
	// Namespaces returns the namespaces that the caller has read, which saves a request for each PVC.
	Namespaces func() (map[string]*corev1.Namespace, error)

	// connection and clusterState are nil until they are first needed.
	connection   *connection
	clusterState *clusterState
}

// Description is what deleted says about a PVC name.
type Description struct {
	Paragraphs []string
	// Terminating reports that the PVC counts as deleted, but still has its volume. The paragraphs
	// then say what will happen to that volume.
	Terminating bool
}

// Describe returns the description of a PVC name, which is empty for most PVCs. claim is the PVC
// that currently has the name, or nil.
func (d *Describer) Describe(
	ctx context.Context, name types.NamespacedName, claim *corev1.PersistentVolumeClaim,
) (Description, error) {
	if d.connection == nil {
		c, err := connect(ctx, d.Options, readOnly)
		if err != nil {
			return Description{}, err
		}
		d.connection = c
	}

	if d.clusterState == nil {
		if !d.mayBeListed(ctx, name, claim) {
			return Description{}, nil
		}
		s, err := readWith(ctx, d.connection, d.Options, d.Namespace, d.Listed)
		if err != nil {
			return Description{}, withRoleHint(err)
		}
		d.clusterState = s
	}
	return d.clusterState.describe(name), nil
}

// mayBeListed reports whether there is anything to describe. It decides from a partial cluster state, so
// that a healthy PVC doesn't cause the search for sidecars, which lists all pods of the cluster.
func (d *Describer) mayBeListed(
	ctx context.Context, name types.NamespacedName, claim *corev1.PersistentVolumeClaim,
) bool {
	s := clusterState{
		inventory: &locate.Inventory{},
		namespace: name.Namespace,
		pvs:       d.PVs,
		claims:    map[types.NamespacedName]*corev1.PersistentVolumeClaim{},
	}
	if claim != nil {
		s.claims[name] = claim
	}
	if known, _ := d.Namespaces(); known[name.Namespace] != nil {
		s.namespaces = map[string]namespaceFacts{name.Namespace: s.namespaceFactsOf(known[name.Namespace])}
	} else {
		s.readNamespaces(ctx, d.connection)
	}
	s.indexClaims()

	return slices.ContainsFunc(s.volumesOfClaimName(name.Namespace, name.Name), (*volume).lacksClaim)
}

// describe returns a paragraph for each volume that deleted lists under the name, followed by notes.
func (s *clusterState) describe(name types.NamespacedName) Description {
	claim := s.claims[name]
	var listed []*volume
	var notes []string
	for _, v := range s.volumesOfClaimName(name.Namespace, name.Name) {
		if v.claimKey != name {
			notes = append(notes, fmt.Sprintf("PersistentVolume %s was rescued from a PVC of this name as PVC %s.",
				v.pv.Name, v.claimKey.Name))
		}
		if !v.lacksClaim() {
			continue
		}
		notes = appendNew(notes, v.nodeLossNote())

		// If the claim waits for the volume that its spec names, explain already gives that cause.
		isAwaitedByClaim := claim != nil && claim.Spec.VolumeName == v.pv.Name && v.deletedClaim == nil
		if !isAwaitedByClaim {
			listed = append(listed, v)
			notes = appendNew(notes, v.forecastNote())
		}
	}

	isTerminating := slices.ContainsFunc(listed, func(v *volume) bool {
		return v.state == terminating && v.claimKey == name
	})
	return Description{
		Paragraphs:  append(s.describeVolumes(name.Namespace, listed), notes...),
		Terminating: isTerminating,
	}
}

// describeVolumes returns the paragraphs about the volumes of one name. It sorts the volumes.
func (s *clusterState) describeVolumes(namespace string, volumes []*volume) []string {
	// The latest release comes first, because it is most likely the accident. A reserved volume no
	// longer records its release, and counts as the latest.
	releasedAt := func(v *volume) time.Time { return cmp.Or(v.releasedAt(s.now), s.now) }
	slices.SortStableFunc(volumes, func(a, b *volume) int { return releasedAt(b).Compare(releasedAt(a)) })

	var paragraphs []string
	if len(volumes) > 1 {
		paragraphs = []string{"Several volumes have had this name, and the newest may be an empty replacement."}
	}
	for _, v := range volumes[:min(len(volumes), maxDescribed)] {
		paragraphs = append(paragraphs, s.describeVolume(v))
	}
	if more := len(volumes) - maxDescribed; more > 0 {
		command := hint.Plugin("deleted -o wide -n %s", namespace)
		paragraphs = append(paragraphs, fmt.Sprintf("To list %d more, run %s", more, command))
	}
	return paragraphs
}

// describeVolume says what happens to the volume and, if a command helps, which one to run.
func (s *clusterState) describeVolume(v *volume) string {
	deletion := v.deletion(s.now)
	pv := fmt.Sprintf("PersistentVolume %s (%s, created %s)",
		v.pv.Name, v.pv.Spec.Capacity.Storage(), timeCell(waits.CreatedAt(v.pv)))
	undelete := undeleteHint(v.claimKey.Namespace, v.claimKey.Name)

	switch {
	case v.needsCopy():
		// The volume's sidecarNote has the advice.
		return "The data of the deleted PVC is on " + pv + ": " + deletion.cause + "."
	case v.state == terminating:
		return "PVC " + v.claimKey.Name + " is being deleted: once its pods are gone, " + deletion.podExit.Text +
			". If that was an accident, first run " + undelete
	case v.deletedClaim != nil:
		return "The deleted PVC still has " + pv + ": " + deletion.cause + ". For the next step, run " + undelete
	case s.isSuperseded(v):
		return pv + " is left over from a rescue or a migration: " + deletion.cause + "."
	}

	leftBehind := "An earlier PVC of this name left behind " + pv + ": " + deletion.cause + "."
	claim := s.claims[v.claimKey]
	isPending := claim != nil && claim.Spec.VolumeName == ""
	canBeClaimed := claim == nil || isPending
	switch {
	case deletion.kind == deletionBegun:
		return leftBehind + " Its data may be gone."
	case v.state == reserved && canBeClaimed:
		// The volume needs only a claim, and no further command.
		return leftBehind
	case isPending && rebind.Offers(v.class, v.pv):
		// The claim waits for rebinding, for which explain has its own advice.
		return leftBehind
	case v.nodeLoss != "":
		// The volume's nodeLossNote has the advice.
		return leftBehind
	}
	return leftBehind + " To get its data back, run " + hint.Command(remedy.UndeleteVolumes(v.pv.Name))
}

// isSuperseded reports whether a migration or a rescue has replaced the released volume. That stays
// true after a second accident has released the rescued volume too.
func (s *clusterState) isSuperseded(v *volume) bool {
	if v.state != released {
		return false
	}
	if s.isMigrationLeftover(v, request{}) {
		return true
	}
	return slices.ContainsFunc(s.byClaim[v.claimKey], func(other *volume) bool {
		wasRescued := other.lastReceipt.From != ""
		wasUsedLater := other.state == inUse || other.releasedAt(s.now).After(v.releasedAt(s.now))
		return wasRescued && wasUsedLater
	})
}
