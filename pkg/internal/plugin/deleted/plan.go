package deleted

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// plan is what undelete does with a volume.
type plan struct {
	*volume
	// request is what the user typed, whereas the fields of the volume describe the cluster.
	request request
	// target is the name that gets the volume, and existing the claim of that name; nil for none.
	target    types.NamespacedName
	existing  *corev1.PersistentVolumeClaim
	situation situation
	// interim is the volume that a recreated claim has; nil in other situations, and if it is missing.
	interim *volume
	// onlyRetains says why the volume of a deleted claim is not reserved yet; nil if it is.
	onlyRetains error
	// writes is false if the PersistentVolume is as wanted already.
	writes bool
	safe   safety
	// err is why --restart cannot serve the request.
	err error
}

var (
	errBound       = errors.New("the volume is bound")
	errPodsUnknown = errors.New("the pods of the PVC are unknown")
	errStillUsed   = errors.New("a pod still uses the deleted PVC")
	errDoomed      = errors.New("the PVC will be deleted with its pod, because the StatefulSet was scaled down")
	// errNeedsOwnClaim is followed by the command with --as-claim.
	errNeedsOwnClaim = errors.New("to give the volume a PVC of its own, run")
)

const (
	nothingLeftToDo    = "Only the storage system or a backup can still have it"
	saveWithoutRestart = "Keep the pods running, and run undelete without --restart to save it"
)

// decide returns what to do for the request, or why it is refused. The plan has its volume and target even then, unless
// no volume could be chosen.
func (s *snapshot) decide(r request) (plan, error) {
	v, err := s.choose(r)
	if err != nil {
		return plan{request: r}, err
	}
	p := s.situate(v, r)
	if v.needsCopy() {
		return p, errors.New(v.copyWarning())
	}
	// Kubernetes binds the claim that a restart has created, so there is nothing left to check or write.
	isComingBack := r.restart && p.target == v.claim && (v.isRescued() || (p.begun() != nil && p.binds()))
	if p.situation == volumeTerminating || isComingBack || r.repairs(v) {
		return p, p.checkNode()
	}
	if err := cmp.Or(s.checkVolume(p), p.checkNode()); err != nil || v.state == inUse {
		return p, err
	}
	if err := cmp.Or(s.checkTarget(p), checkNoRival(s.pvs, v.pv.Name, p.target)); err != nil {
		return p, err
	}
	return s.planWrite(p)
}

// planWrite completes the plan for a volume that can go to its target.
func (s *snapshot) planWrite(p plan) (plan, error) {
	v := p.volume
	if p.situation == claimDoomed { // If the StatefulSet is scaled up again, the claim survives, and a reservation would leave it Lost.
		p.onlyRetains = errDoomed
		return p, nil
	}
	givesAccess := v.state != reserved || p.target != v.claim || p.binds() || p.creates()
	if distrust := s.distrust(v); distrust != "" && givesAccess && !p.request.trustNamespace {
		return p, fmt.Errorf("%s. If that is acceptable, add --trust-namespace", distrust)
	}
	p.writes = givesAccess || metav1.HasAnnotation(v.pv.ObjectMeta, storagehelpers.AnnBoundByController) || rebind.Excluded(v.pv)
	// A reservation makes the claim Lost, and a kubelet that restarts then unmounts the volume under the running pod.
	if v.state == terminating && !p.request.reserveNow {
		app := s.apps[p.target.Namespace]
		if len(app.holders(p.target.Name)) > 0 {
			p.onlyRetains = errStillUsed
		}
		if err := app.checkPods(); err != nil {
			return p, fmt.Errorf("%w. Once they can be listed, run undelete again", err)
		}
	}
	return p, nil
}

// checkRestartable returns an error in the situations that plain undelete handles, but --restart doesn't.
func (p plan) checkRestartable(now time.Time) error {
	isAtRisk := p.situation == claimGone || p.situation == claimPending || p.situation == claimBinding
	switch {
	case p.situation == claimDoomed:
		return fmt.Errorf("%w. Run undelete without --restart for the next steps", errDoomed)
	case p.situation == volumeTerminating:
		return errors.New("the PersistentVolume is being deleted too. " + saveWithoutRestart)
	case isAtRisk && !p.writes && p.begun() == nil && !p.safe.covers(now):
		return errors.New("the volume is reserved, but its data may be gone: " + p.safe.doubt + ". Run undelete without --restart for the next steps")
	}
	return nil
}

func (s *snapshot) checkVolume(p plan) error {
	isRepeat := p.binds() && p.receipt().To == p.target.Name
	nothingToRescue := p.receipt().From == "" && len(s.related(p.request)) == 1
	switch {
	case p.state == inUse && p.pv.DeletionTimestamp != nil && !isRepeat: // A note says what that means for the data.
		return fmt.Errorf("%w to PVC %s, so there is no deleted PVC to bring back", errBound, p.claim)
	case p.state == inUse && nothingToRescue:
		return fmt.Errorf("%w to PVC %s, and no earlier volume is left. If files are missing from it, %s", errBound, p.claim, s.noVolumeLeft())
	case p.state == inUse && !isRepeat:
		return fmt.Errorf("%w to PVC %s, so there is nothing to undo", errBound, p.claim)
	case p.state == inUse:
	case p.mayBeVanishing():
		return p.unknownFate()
	case p.pv.DeletionTimestamp != nil:
		return errors.New("the PersistentVolume is being deleted, which cannot be undone, so its data may be gone. " + nothingLeftToDo)
	case p.deletionBegun():
		return fmt.Errorf("its deletion has begun (annotation %s), so its data may be gone. %s", wellknown.AnnDeletionBegun, nothingLeftToDo)
	}
	return nil
}

// checkNode keeps a volume whose node is gone away from the application, whose pods could never
// start with it. A PVC of its own does no harm.
func (p plan) checkNode() error {
	getsOwnClaim := p.creates() || p.binds()
	switch {
	case p.loss == "", getsOwnClaim && p.request.asClaim != "":
		return nil
	case p.state == reserved && p.heldBy == nil:
		return fmt.Errorf("%s. Unless the node returns, keep the next PVC of this name from getting it; %w", p.loss, errNeedsOwnClaim)
	}
	return errors.New(p.loss + ". " + undo.IfNodeReturns(p.pv))
}

func (s *snapshot) checkTarget(p plan) error {
	takesOldNameBack := p.request.asClaim == p.formerName()
	switch {
	case p.heldBy != nil && (p.request.asClaim != "" || p.target != p.claim):
		return fmt.Errorf("the deleted PVC %s still has the volume, and a second PVC would let two pods write to it. "+
			"Run the command again when the PVC is gone", p.claim)
	case p.heldBy != nil && !rebind.IsBound(p.heldBy) && p.heldBy.Status.Phase != corev1.ClaimLost: // Kubernetes would bind the two again.
		return fmt.Errorf("PVC %s was deleted before it was bound. Run the command again when it is gone", p.claim)
	case p.heldBy != nil, p.existing == nil:
	case p.request.asClaim != "" && !p.binds() && !takesOldNameBack:
		return fmt.Errorf("PVC %s already exists; give --as-claim another name", p.target)
	case p.situation == claimRecreated:
	case s.isDeleted(p.existing): // Kubernetes would bind the two, and the countdown would begin again behind the user's back.
		return fmt.Errorf("PVC %s is being deleted, and would take the volume with it; %w", p.target, errNeedsOwnClaim)
	case rebind.RestoredByVelero(p.existing):
		return fmt.Errorf("PVC %s is being restored by Velero, and a file restore would overwrite the data; %w", p.target, errNeedsOwnClaim)
	}
	return nil
}

// checkNoRival returns an error if another volume is reserved for the claim. Kubernetes would give it either.
func checkNoRival(all []*corev1.PersistentVolume, pvName string, claim types.NamespacedName) error {
	for _, other := range all {
		if guard.ClaimOf(other) == claim && other.Spec.ClaimRef.UID == "" && other.Name != pvName && other.DeletionTimestamp == nil {
			return fmt.Errorf("PersistentVolume %s is reserved for PVC %s; give one of the two another name with --as-claim", other.Name, claim)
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
		return fmt.Sprintf("namespace %s may be newer than the volume (%s), and anyone who can create PVCs or pods there could get the data",
			name, waits.Unreadable("get namespaces", namespace.err))
	case v.state == terminating: // A claim of this namespace has the data already.
	case waits.CreatedAt(v.pv).Before(namespace.created):
		return "namespace " + name + " is newer than the volume, and anyone who can create PVCs or pods there now could get the data"
	}
	return ""
}
