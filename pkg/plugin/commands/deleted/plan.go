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

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
)

// plan is what undelete does for one request. This file makes the plan, or refuses the request.
type plan struct {
	// volume is the chosen volume. It is nil if none could be chosen.
	*volume
	// request is what the user typed, whereas the fields of the volume describe the cluster.
	request request
	// target is the name of the claim that gets the volume.
	target types.NamespacedName
	// existingClaim is the claim that currently has the target's name, or nil.
	existingClaim *corev1.PersistentVolumeClaim
	situation     situation
	// interim is the volume that a recreated claim has got. It is nil in other situations, and if
	// that volume is missing.
	interim *volume
	// safety says until when the volume is protected.
	safety safety
	// isIntact reports that there is proof that no deletion began before that protection.
	isIntact bool

	// retainOnlyReason is why the volume only gets Retain, and isn't reserved yet. It is nil if the
	// volume can be reserved.
	retainOnlyReason error
	// needsWrite is false if the PV is already as it should be.
	needsWrite bool
	// restartErr is why --restart can't serve the request, or nil.
	restartErr error
}

var (
	errBound       = errors.New("the volume is bound")
	errPodsUnknown = errors.New("the pods of the PVC are unknown")
	errStillUsed   = errors.New("a pod still uses the deleted PVC")
	errScaledDown  = errors.New("the PVC will be deleted with its pod, because the StatefulSet was scaled down")
	// errNeedsOwnClaim is an incomplete sentence. The report appends the command with --as-claim.
	errNeedsOwnClaim = errors.New("to give the volume a PVC of its own, run")
)

// These sentences end several messages.
const (
	nothingLeftToDo    = "Only the storage system or a backup can still have it"
	saveWithoutRestart = "Keep the pods running, and run undelete without --restart to save it"
	// ifDeletionFailed has no command to paste, because the checks must come first.
	ifDeletionFailed = "Retain prevents further attempts, but stops none that is running. " +
		"If the driver has ended its last attempt, and the storage system shows that the volume is intact, " +
		"remove that annotation from the PersistentVolume, and run undelete again"
)

// decide returns what to do for the request, or why it is refused. Even after a refusal, the plan
// has its volume and target, unless no volume could be chosen.
func (s *clusterState) decide(r request) (plan, error) {
	v, err := s.choose(r)
	if err != nil {
		return plan{request: r}, err
	}
	p := s.newPlan(v, r)
	if v.needsCopy() {
		return p, errors.New(v.copyWarning())
	}

	// These cases need no reservation: the PV has to be recreated, or Kubernetes binds the claim
	// that a restart has created.
	if p.situation == volumeTerminating || r.isRepairOf(v) || p.isBackFromRestart() {
		return p, p.checkNode()
	}

	if err := cmp.Or(s.checkVolume(p), p.checkNode()); err != nil {
		return p, err
	}
	if v.state == inUse {
		// An earlier run has bound the volume, so nothing is left to write.
		return p, nil
	}
	if err := cmp.Or(s.checkTarget(p), checkNoOtherReservation(s.pvsOf(p.target), v.pv.Name, p.target)); err != nil {
		return p, err
	}
	return s.planWrite(p)
}

// isBackFromRestart reports whether the request is a restart, and the new claim already has or asks
// for the volume.
func (p plan) isBackFromRestart() bool {
	if !p.request.restart || p.target != p.claimKey {
		return false
	}
	isAboutToBind := p.ongoingRestart() != nil && p.bindsClaim()
	return p.isRescued() || isAboutToBind
}

// planWrite completes the plan for a volume that can go to its target.
func (s *clusterState) planWrite(p plan) (plan, error) {
	// If the StatefulSet is scaled up again, the claim survives, and a reservation would leave it Lost.
	if p.situation == claimScaledDown {
		p.retainOnlyReason = errScaledDown
		return p, nil
	}

	isReservedForTarget := p.state == reserved && p.target == p.claimKey
	givesAccess := !isReservedForTarget || p.bindsClaim() || p.createsClaim()
	if risk := s.namespaceRisk(p.volume); risk != "" && givesAccess && !p.request.trustNamespace {
		return p, untrustedNamespaceError(risk)
	}
	// Even an existing reservation is written again if the PV has AnnBoundByController, or has
	// opted out of rebinding.
	hasHarmfulAnnotation := metav1.HasAnnotation(p.pv.ObjectMeta, storagehelpers.AnnBoundByController) ||
		rebind.Excluded(p.pv)
	p.needsWrite = givesAccess || hasHarmfulAnnotation || s.needsNewReceipt(p)

	// A reservation makes a Terminating claim Lost, and a kubelet that restarts then unmounts the
	// volume under the running pod.
	if p.state == terminating && !p.request.reserveNow {
		w := s.workloadsByNamespace[p.target.Namespace]
		if len(w.podsHolding(p.target.Name)) > 0 {
			p.retainOnlyReason = errStillUsed
		}
		if err := w.checkPods(); err != nil {
			return p, fmt.Errorf("%w. Once they can be listed, run undelete again", err)
		}
	}
	return p, nil
}

// checkRestartable returns an error in the situations that only plain undelete handles.
func (p plan) checkRestartable(now time.Time) error {
	awaitsClaim := p.situation == claimGone || p.situation == claimPending || p.situation == claimBinding
	wasReservedEarlier := !p.needsWrite && p.ongoingRestart() == nil
	isCopyOfHostPV := p.volume != nil && retention.IsCopyOfHostPV(p.pv)
	switch {
	case isCopyOfHostPV && p.ongoingRestart() == nil:
		// A restart that has begun may still have to create its claim.
		return errors.New(claimRefStaysVirtual + ". Run undelete without --restart for the next steps")
	case p.situation == claimScaledDown:
		return fmt.Errorf("%w. Run undelete without --restart for the next steps", errScaledDown)
	case p.situation == volumeTerminating:
		return errors.New("the PersistentVolume is being deleted too. " + saveWithoutRestart)
	case awaitsClaim && wasReservedEarlier && !p.safety.covers(now):
		return errors.New("the volume is reserved, but its data may be gone: " + p.safety.doubt +
			". Run undelete without --restart for the next steps")
	}
	return nil
}

// checkVolume returns an error if the volume needs no rescue, or if it is too late for one.
func (s *clusterState) checkVolume(p plan) error {
	switch {
	case p.state == inUse:
		return s.checkVolumeInUse(p)
	case p.mayBeTerminatingButIntact():
		return p.unknownAttachmentsError()
	case p.pv.DeletionTimestamp != nil:
		return errors.New("the PersistentVolume is being deleted, which cannot be undone, so its data may be gone. " +
			nothingLeftToDo)
	case p.deletionBegun():
		nextStep := nothingLeftToDo
		if deleteguard.Retains(p.pv) {
			// Without Retain, the next attempt could erase the volume right after the user's check.
			nextStep = ifDeletionFailed
		}
		return fmt.Errorf("its deletion has begun (annotation %s), so its data may be gone. %s",
			wellknown.AnnDeletionBegun, nextStep)
	}
	return nil
}

// checkVolumeInUse returns an error that wraps errBound, unless an earlier run has bound the volume
// to the target, so that this run only repeats it.
func (s *clusterState) checkVolumeInUse(p plan) error {
	isRepeat := p.bindsClaim() && p.receipt().To == p.target.Name
	hasNoEarlierVolume := p.receipt().From == "" && len(s.relatedVolumes(p.request)) == 1
	switch {
	case p.pv.DeletionTimestamp != nil && !isRepeat:
		// deletedInUseNote says what the Terminating PV means for the data.
		return fmt.Errorf("%w to PVC %s, so there is no deleted PVC to bring back", errBound, p.claimKey)
	case hasNoEarlierVolume:
		return fmt.Errorf("%w to PVC %s, and no earlier volume is left. If files are missing from it, %s",
			errBound, p.claimKey, s.noVolumeText())
	case !isRepeat:
		return fmt.Errorf("%w to PVC %s, so there is nothing to undo", errBound, p.claimKey)
	}
	return nil
}

// checkNode returns an error if the volume's node is gone, because the application's pods could
// never start with that volume. A separate claim from --as-claim does no harm.
func (p plan) checkNode() error {
	if p.nodeLoss == "" {
		return nil
	}
	getsClaim := p.createsClaim() || p.bindsClaim()
	if getsClaim && p.request.asClaim != "" {
		return nil
	}

	if p.state == reserved && p.deletedClaim == nil {
		return fmt.Errorf("%s. Unless the node returns, keep the next PVC of this name from getting it; %w",
			p.nodeLoss, errNeedsOwnClaim)
	}
	return errors.New(p.nodeLoss + ". " + undo.IfNodeReturns(p.pv))
}

// checkTarget returns an error if an existing claim keeps the volume from going to the target.
func (s *clusterState) checkTarget(p plan) error {
	if p.deletedClaim != nil {
		return p.checkDeletedClaim()
	}
	if p.existingClaim == nil {
		return nil
	}

	takesOldNameBack := p.request.asClaim == p.formerName()
	switch {
	case p.request.asClaim != "" && !p.bindsClaim() && !takesOldNameBack:
		return fmt.Errorf("PVC %s already exists; give --as-claim another name", p.target)
	case p.situation == claimRecreated:
		// The claim has another volume, so the reservation doesn't affect it.
		return nil
	case s.isDeleted(p.existingClaim):
		// Kubernetes would bind the volume to the deleted claim, and the countdown would begin again
		// without the user noticing.
		return fmt.Errorf("PVC %s is being deleted, and would take the volume with it; %w", p.target, errNeedsOwnClaim)
	case rebind.RestoredByVelero(p.existingClaim):
		return fmt.Errorf("PVC %s is being restored by Velero, and a file restore would overwrite the data; %w",
			p.target, errNeedsOwnClaim)
	}
	return nil
}

// checkDeletedClaim returns an error if the deleted claim that still has the volume must be gone
// before the volume is reserved.
func (p plan) checkDeletedClaim() error {
	if p.request.asClaim != "" || p.target != p.claimKey {
		return fmt.Errorf("the deleted PVC %s still has the volume, and a second PVC would let two pods write to it. "+
			"Run the command again when the PVC is gone", p.claimKey)
	}
	if !rebind.IsBound(p.deletedClaim) && p.deletedClaim.Status.Phase != corev1.ClaimLost {
		// Kubernetes would bind the reserved volume to the deleted claim again.
		return fmt.Errorf("PVC %s was deleted before it was bound. Run the command again when it is gone", p.claimKey)
	}
	return nil
}

// checkNoOtherReservation returns an error if a PV other than pvName is reserved for the claim,
// because Kubernetes could then give the claim either volume.
func checkNoOtherReservation(pvs []*corev1.PersistentVolume, pvName string, claim types.NamespacedName) error {
	for _, pv := range pvs {
		isReservedForClaim := deleteguard.ClaimOf(pv) == claim && pv.Spec.ClaimRef.UID == ""
		if isReservedForClaim && pv.Name != pvName && pv.DeletionTimestamp == nil {
			return fmt.Errorf("PersistentVolume %s is reserved for PVC %s; "+
				"give one of the two another name with --as-claim", pv.Name, claim)
		}
	}
	return nil
}

// namespaceRisk says who could get the data if the namespace may belong to another tenant. It
// returns "" if the namespace is the one in which the claim was deleted.
func (s *clusterState) namespaceRisk(v *volume) string {
	name := v.claimKey.Namespace
	namespace := s.namespaces[name]
	switch {
	case namespace.isMissing:
		return "namespace " + name +
			" is gone or being deleted, so whoever creates a namespace of that name could get the data"
	case namespace.err != nil:
		return fmt.Sprintf("namespace %s may be newer than the volume (%s), "+
			"and anyone who can create PVCs or pods there could get the data",
			name, waits.Unreadable("get namespaces", namespace.err))
	case v.state == terminating:
		// A claim in this namespace has the data already.
		return ""
	case waits.CreatedAt(v.pv).Before(namespace.created):
		return "namespace " + name +
			" is newer than the volume, and anyone who can create PVCs or pods there now could get the data"
	}
	return ""
}

// untrustedNamespaceError returns the refusal for a result of namespaceRisk.
func untrustedNamespaceError(risk string) error {
	return fmt.Errorf("%s. If that is acceptable, add --trust-namespace", risk)
}
