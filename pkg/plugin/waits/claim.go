package waits

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// ClaimWaits reports whether a PVC is waiting for its volume or for its own deletion.
func ClaimWaits(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Status.Phase != corev1.ClaimBound || claim.DeletionTimestamp != nil
}

// ClaimFacts is what a command has read about a waiting PVC. It is the input of OfClaim.
type ClaimFacts struct {
	Claim *corev1.PersistentVolumeClaim
	// Driver is the name of the CSI driver that should provision the volume.
	Driver string
	// Sidecar is the state of that driver's sidecar.
	Sidecar locate.Health

	// Events are the events of the PVC. If its class is known, it is enough to pass the Warnings and
	// the events in which the sidecar defers the PVC.
	Events []*corev1.Event
	// EventsErr is set if the events could not be read.
	EventsErr error
	// Users has the pods, clones and operations that may use the PVC.
	Users

	// Class is the PVC's StorageClass. It is nil if there is none, or if ClassErr is set.
	Class *storagev1.StorageClass
	// ClassErr is set if the class could not be read.
	ClassErr error
	// PV is the PersistentVolume that spec.volumeName names, or else one that was provisioned for
	// the PVC. It is nil if there is none. If PVErr is set, nil proves nothing.
	PV *corev1.PersistentVolume
	// PVErr is set if the PersistentVolumes could not be read.
	PVErr error
	// Original is the PVC that has the name in the claimRef of PV, or nil if there is none. It is
	// needed only if NeedsOriginal is true.
	Original *corev1.PersistentVolumeClaim
	// OriginalErr is set if that PVC could not be read.
	OriginalErr error

	// NodeSelected is when the scheduler selected a node for the PVC, or zero if that is unknown.
	NodeSelected time.Time
	// Deletion returns why the named PersistentVolume is not deleted yet, or false if it is gone or
	// is not to be deleted. The function may be nil if PVErr is set.
	Deletion func(pv string) (Wait, bool)
	// MaxCreatesPerSource is the sidecar's --max-creates-per-source, or 0 if that is unset or
	// unknown.
	MaxCreatesPerSource int
	// PublishesCapacity reports that the sidecar is known to run with --enable-capacity.
	PublishesCapacity bool

	// Rebind is the decision whether the PVC gets the volume of an earlier PVC of the same name.
	Rebind rebind.Decision
	// NamespaceErr is set if that decision is not final because the namespace could not be read.
	NamespaceErr error

	// Cluster provides the objects that make a cause more specific. It may be nil.
	Cluster *Cluster
}

// OfClaim returns why a PVC is waiting. sidecarsTurn reports that only the sidecar holds up the PVC.
// The cause then comes from the sidecar's events, and the caller may find a more specific one by
// running the sidecar's checks.
func OfClaim(f ClaimFacts) (w Wait, sidecarsTurn bool) {
	if f.Cluster == nil {
		f.Cluster = &Cluster{}
	}
	if f.PVErr != nil {
		// Without the PersistentVolumes, a tenant can learn its way out only from the sidecar's event.
		hint.Trust(rebind.CommandsForTenant(f.Claim)...)
	}
	attempts := Attempts{Sidecar: f.Sidecar, Failure: f.LastFailure(), EventsErr: f.EventsErr}

	switch {
	case f.Claim.DeletionTimestamp != nil:
		w = f.waitOfDeletedClaim()
	case f.Claim.Spec.VolumeName != "" && f.PVErr != nil:
		w = f.waitWithUnreadablePV()
	case f.Rebind.Action != rebind.Provision:
		w, sidecarsTurn = f.waitForRebind(attempts)
	case IsCopy(f.Claim, f.PV):
		w = f.asCopy().wait()
	case f.Claim.Spec.VolumeName != "":
		w = f.Cluster.waitForBinding(f.Claim, f.PV)
	case f.Claim.Status.Phase == corev1.ClaimLost:
		w = f.waitWithoutVolumeName()
	case AwaitsVelero(f.Claim):
		w = newWait(Intended, "VeleroRestore", CauseVelero)
	case f.AwaitsPod():
		w = withSidecarProblem(f.waitForNodeSelection(), attempts)
	case f.ClassErr != nil && volume.ClassName(f.Claim) != "":
		w = f.waitWithUnreadableClass(attempts)
	default:
		w, sidecarsTurn = f.waitForProvisioning(attempts)
	}

	// The wait may be much younger than the PVC, which may have had no pod for months.
	w = w.notBefore(f.Claim.CreationTimestamp.Time, f.NodeSelected, timeOrZero(f.Claim.DeletionTimestamp))
	return w, sidecarsTurn
}

// CauseVelero is the cause of the wait of a PVC for which AwaitsVelero is true.
const CauseVelero = "Velero is expected to restore its volume"

// veleroSelector is the label by which a PVC selects the volume that Velero is still restoring.
const veleroSelector = "velero.io/dynamic-pv-restore"

// AwaitsVelero reports whether Velero's data mover has given the PVC a selector, which keeps the
// sidecar from provisioning a volume.
func AwaitsVelero(claim *corev1.PersistentVolumeClaim) bool {
	if claim.Spec.Selector == nil {
		return false
	}
	_, found := claim.Spec.Selector.MatchLabels[veleroSelector]
	return found
}

// AwaitsPod reports whether the PVC gets no volume until the scheduler selects a node for a pod.
func (f ClaimFacts) AwaitsPod() bool {
	switch {
	case volume.SelectedNode(f.Claim) != "":
		return false
	case f.ClassErr != nil:
		return eventsShowWaitForPod(f.Events)
	case f.Class == nil:
		return f.Cluster.awaitsPodInHostCluster(f.Claim)
	}
	return provisioning.WaitsForConsumer(f.Class)
}

// withSidecarProblem puts a known problem of the sidecar before the cause of a PVC's Transient wait
// for a node. The sidecar may be why no node fits, because it publishes the capacity, and hands a
// PVC back to the scheduler after a failure.
func withSidecarProblem(w Wait, attempts Attempts) Wait {
	problem, found := attempts.knownProblem()
	if !found || w.Level != Transient {
		return w
	}
	problem.Cause += "; " + w.Cause
	problem.LacksSpace = w.LacksSpace
	return problem
}

// waitWithUnreadableClass returns the wait of a PVC whose StorageClass cannot be read.
func (f ClaimFacts) waitWithUnreadableClass(attempts Attempts) Wait {
	if w, isDeferred := f.deferral(attempts); isDeferred {
		return w
	}

	_, hasProblem := attempts.knownProblem()
	isHandedOver := volume.Provisioner(f.Claim) != "" || volume.SelectedNode(f.Claim) != ""
	if hasProblem || isHandedOver || waitForFirstConsumer(f.Users).Level != Intended {
		return attempts.waitForSidecar()
	}

	// Until kube-controller-manager hands the PVC over to a provisioner, the PVC may be waiting for
	// its first pod, and there is no limit to how long that takes.
	return newWait(Intended, ReasonUnknown,
		"its StorageClass may be waiting for the first pod: "+Unreadable("list storageclasses", f.ClassErr))
}

// waitForProvisioning returns the wait of a PVC that is waiting neither for a pod nor for a
// PersistentVolume that it names. OfClaim explains sidecarsTurn.
func (f ClaimFacts) waitForProvisioning(attempts Attempts) (_ Wait, sidecarsTurn bool) {
	need := f.sidecarSettings().Need(provisioning.Candidate{Claim: f.Claim, Class: f.Class, ExistingPV: f.PV})
	needsNewVolume := need.Need == provisioning.NewVolume
	dataSource, err := dataSourceOf(f.Claim)
	hasPopulator := err == nil && dataSource.Kind == source.Populator
	problem, hasProblem := attempts.knownProblem()
	deferral, isDeferred := f.deferral(attempts)

	switch {
	case isDeferred && needsNewVolume:
		return deferral, false
	case f.Class == nil:
		return newWait(Blocked, "NoStorageClass", joinClauses(need.Cause, f.Cluster.suggestClass(f.Claim))), false
	case need.Ignored == provisioning.IgnoredBinding:
		return newWait(Transient, reasonNotBound, need.Cause+controllerManagerAdvice), false
	case hasProblem:
		return problem, needsNewVolume && !hasPopulator
	case !needsNewVolume:
		return newWait(Transient, "NotHandedOver", need.Cause+controllerManagerAdvice), false
	case hasPopulator:
		const format = "a populator for %s is expected to provision it"
		return newWaitf(Intended, "Populator", format, dataSource.KindName), false
	}
	return attempts.waitForSidecar(), true
}

// sidecarSettings returns the settings with which the sidecar decides whether the PVC needs a volume.
func (f ClaimFacts) sidecarSettings() provisioning.Settings {
	settings := provisioning.Settings{Driver: f.Driver}
	// The name of a CSI driver has no slash, so such a class names the driver's in-tree plugin.
	if f.Class != nil && strings.Contains(f.Class.Provisioner, "/") {
		settings.InTree = f.Class.Provisioner
	}
	return settings
}

// dataSourceOf returns the PVC's data source, even if that is in another namespace.
func dataSourceOf(claim *corev1.PersistentVolumeClaim) (source.Reference, error) {
	const allowCrossNamespace = true
	return source.Of(claim, allowCrossNamespace)
}
