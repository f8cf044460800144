package waits

import (
	"cmp"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// ClaimWaits reports whether a claim waits for its volume or for its deletion.
func ClaimWaits(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Status.Phase != corev1.ClaimBound || claim.DeletionTimestamp != nil
}

// ClaimFacts are what can be seen of a claim that waits. With an error, the field before it is unknown.
type ClaimFacts struct {
	Claim   *corev1.PersistentVolumeClaim
	Driver  string
	Sidecar locate.Health
	// Events are those of the claim. If its class is known, the warnings and the deferrals are enough.
	Events    []*corev1.Event
	EventsErr error
	Users
	Class    *storagev1.StorageClass
	ClassErr error
	// PV is the one that spec.volumeName names, else one that was provisioned for the claim.
	PV    *corev1.PersistentVolume
	PVErr error
	// NodeSelected is when the scheduler selected a node, zero if unknown.
	NodeSelected time.Time
	// Deletion returns the wait of a PersistentVolume, false if it is gone or is not to be deleted. With PVErr it may be nil.
	Deletion func(pv string) (Wait, bool)
	// MaxCreatesPerSource is that flag of the sidecar, 0 if it is not set or unknown.
	MaxCreatesPerSource int
	// PublishesCapacity reports that the sidecar is known to run with --enable-capacity.
	PublishesCapacity bool
	// Rebind is the decision about the volumes of earlier claims of its name, and NamespaceErr why that is not final.
	Rebind       rebind.Decision
	NamespaceErr error
	// Cluster makes the cause more specific. It may be nil.
	Cluster *Cluster
}

// veleroSelector is the label by which a PVC selects the volume that Velero is still restoring.
const veleroSelector = "velero.io/dynamic-pv-restore"

// OfClaim returns why a claim waits. sidecarsTurn reports that nothing else holds it up, so that the events of the
// sidecar give the cause, and its checks may give a more specific one.
func OfClaim(f ClaimFacts) (w Wait, sidecarsTurn bool) {
	f.Cluster = cmp.Or(f.Cluster, &Cluster{})
	a := Attempts{Sidecar: f.Sidecar, Failure: f.LastFailure(), EventsErr: f.EventsErr}
	switch {
	case f.Claim.DeletionTimestamp != nil:
		w = f.Cluster.finalizers(f.Claim, f.Users)
	case f.Claim.Spec.VolumeName != "" && f.PVErr != nil:
		w = f.withoutPV()
	case f.Rebind.Action != rebind.Provision:
		w, sidecarsTurn = f.rebinding(a)
	case f.Claim.Spec.VolumeName != "":
		w = f.Cluster.binding(f.Claim, f.PV)
	case f.Claim.Status.Phase == corev1.ClaimLost:
		w = f.copied()
	case AwaitsVelero(f.Claim):
		w = wait(Intended, "VeleroRestore", CauseVelero)
	case f.AwaitsPod():
		w = f.placement()
		// The sidecar may be why no node fits: it gives claims back to the scheduler, and publishes the capacity.
		if trouble, troubled := a.trouble(); troubled && w.Level == Transient {
			trouble.Cause += "; " + w.Cause
			trouble.LacksSpace = w.LacksSpace
			w = trouble
		}
	case f.ClassErr != nil && volume.ClassName(f.Claim) != "":
		w = f.withoutClass(a)
	default:
		w, sidecarsTurn = f.need(a)
	}
	// The wait may be much younger than the claim, which may have had no pod for months.
	return w.notBefore(f.Claim.CreationTimestamp.Time, f.NodeSelected, timeOf(f.Claim.DeletionTimestamp)), sidecarsTurn
}

// CauseVelero is why a claim waits for which AwaitsVelero is true.
const CauseVelero = "Velero is expected to restore its volume"

// AwaitsVelero reports whether the data mover of Velero has given the claim a selector, so that no volume is provisioned.
func AwaitsVelero(claim *corev1.PersistentVolumeClaim) bool {
	_, found := ptr.Deref(claim.Spec.Selector, metav1.LabelSelector{}).MatchLabels[veleroSelector]
	return found
}

// AwaitsPod reports whether the claim gets no volume until the scheduler selects a node.
func (f ClaimFacts) AwaitsPod() bool {
	switch {
	case volume.SelectedNode(f.Claim) != "":
		return false
	case f.ClassErr != nil:
		return saysWaitsForPod(f.Events)
	case f.Class == nil:
		return f.Cluster.awaitsPodInHost(f.Claim)
	}
	return provisioning.WaitsForConsumer(f.Class)
}

// withoutClass returns the wait of a claim whose class cannot be read. Until kube-controller-manager hands it over to a
// provisioner, it may wait for its first pod, which may take any time.
func (f ClaimFacts) withoutClass(a Attempts) Wait {
	if w, deferred := f.deferral(a); deferred {
		return w
	}
	_, troubled := a.trouble()
	handedOver := volume.Provisioner(f.Claim) != "" || volume.SelectedNode(f.Claim) != ""
	if troubled || handedOver || scheduling(f.Users).Level != Intended {
		return a.outlook()
	}
	return wait(Intended, ReasonUnknown, "its StorageClass may be waiting for the first pod: "+Unreadable("list storageclasses", f.ClassErr))
}

// withoutPV returns the wait of a claim whose PersistentVolume cannot be read.
func (f ClaimFacts) withoutPV() Wait {
	state := "it is not bound to PersistentVolume " + f.Claim.Spec.VolumeName + ", which spec.volumeName names"
	if f.Claim.Status.Phase == corev1.ClaimLost {
		state = "it has lost PersistentVolume " + f.Claim.Spec.VolumeName + ", whose data may still exist"
	}
	return wait(Unknown, ReasonUnknown, state+": "+Unreadable("read PersistentVolumes", f.PVErr))
}

// need returns the wait of a claim that no pod or PersistentVolume holds up.
func (f ClaimFacts) need(a Attempts) (_ Wait, sidecarsTurn bool) {
	settings := provisioning.Settings{Driver: f.Driver}
	if f.Class != nil && strings.Contains(f.Class.Provisioner, "/") {
		settings.InTree = f.Class.Provisioner
	}
	need := settings.Need(provisioning.Candidate{Claim: f.Claim, Class: f.Class, ExistingPV: f.PV})
	ref, err := source.Of(f.Claim, true)
	populated := err == nil && ref.Kind == source.Populator
	if w, deferred := f.deferral(a); deferred && need.Need == provisioning.NewVolume {
		return w, false
	}
	switch trouble, troubled := a.trouble(); {
	case f.Class == nil:
		return wait(Blocked, "NoStorageClass", clauses(need.Cause, f.Cluster.otherClasses(f.Claim))), false
	case need.Ignored == provisioning.IgnoredBinding:
		return wait(Transient, "NotBound", need.Cause+askBinder), false
	case troubled:
		return trouble, need.Need == provisioning.NewVolume && !populated
	case need.Need != provisioning.NewVolume:
		return wait(Transient, "NotHandedOver", need.Cause+askBinder), false
	case populated:
		return waitf(Intended, "Populator", "a populator for %s is expected to provision it", ref.KindName), false
	}
	return a.outlook(), true
}

// askBinder is the next step if kube-controller-manager doesn't act. It records no event for that.
const askBinder = ". If that lasts, read the log of kube-controller-manager: an admission webhook or policy may be rejecting its updates"

const reasonLost = "Lost"

// ifCopied is the cure for a PVC that was created from the manifest of a bound one.
const ifCopied = "it stays Lost until it is recreated without the annotation " + storagehelpers.AnnBindCompleted

// copied returns the wait of a PVC that is Lost although it has never been bound.
func (f ClaimFacts) copied() Wait {
	w := wait(Blocked, reasonLost, "it is marked as bound but names no volume, like a copy of another PVC: "+ifCopied)
	switch {
	case f.PV != nil:
		w.Cause += ". Deleting it releases PersistentVolume " + f.PV.Name + ", which was created for it: " + onRelease(f.PV).Text
	case f.PVErr == nil:
		w.Cause += ". No volume was created for it, so deleting it erases no data"
	}
	return w
}

// binding returns why a claim is not bound to the PersistentVolume that it names. pv is nil if that does not exist.
func (c *Cluster) binding(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) Wait {
	const reason = "NotBound"
	switch name := claim.Spec.VolumeName; {
	case pv == nil && claim.Status.Phase == corev1.ClaimLost:
		return waitf(Blocked, reasonLost, "its PersistentVolume %s was deleted: recreate it if the volume still exists, "+
			"as docs/troubleshooting.md#pvc-is-lost in the manual shows. "+
			"If the PVC is a copy from another cluster, %s and spec.volumeName", name, ifCopied)
	case pv == nil && claim.Annotations[storagehelpers.AnnBoundByController] != "": // it is younger than the list
		return waitf(Transient, reason, "kube-controller-manager is binding it to PersistentVolume %s, which cannot be found", name)
	case pv == nil:
		w := waitf(Blocked, reason, "PersistentVolume %s, which spec.volumeName names, does not exist, and no volume is provisioned for such a PVC: "+
			"create the PersistentVolume, or recreate the PVC without volumeName", name)
		w.Cause = clauses(w.Cause, c.similarPVs(name))
		return w
	case isReserved(pv, claim) && pv.Spec.ClaimRef.Namespace == claim.Namespace && pv.Spec.ClaimRef.Name == claim.Name:
		return waitf(Blocked, reason, "PersistentVolume %s, which spec.volumeName names, is reserved for an earlier PVC of "+
			"this name. To bind the two, run %s", name, hint.Command(remedy.UndeleteVolumes(name)))
	case claim.Status.Phase == corev1.ClaimLost && isReserved(pv, claim) && isKeptOnlyBy(pv, claim):
		return waitf(Blocked, reason, "deleting this PVC can erase the data on PersistentVolume %s, whose own PVC %s is gone. "+
			"To bind the two instead, follow the instructions of %s", name, pv.Spec.ClaimRef.Name, hint.Plugin("explain pv/"+name))
	case isReserved(pv, claim):
		w := waitf(Blocked, reason, "PersistentVolume %s, which spec.volumeName names, is reserved for PVC %s/%s",
			name, pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.Name)
		if claim.Status.Phase == corev1.ClaimLost {
			w.Cause += ". If this PVC is a copy of that one, " + ifCopied + " and spec.volumeName. Deleting the copy does not affect that volume"
			if pv.Status.Phase == corev1.VolumeBound { // Whoever renames a PVC this way deletes the original next.
				w.Cause += ", as long as that PVC exists"
			}
		}
		return w
	case pv.Spec.ClaimRef == nil && claim.Status.Phase != corev1.ClaimLost && len(misfits(claim, pv)) > 0:
		return waitf(Blocked, reason, "PersistentVolume %s, which spec.volumeName names, does not fit: %s", name, clauses(misfits(claim, pv)...))
	case claim.Status.Phase == corev1.ClaimLost && pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID == "":
		return waitf(Blocked, reason, "it is Lost, and Kubernetes does not bind such a PVC to PersistentVolume %s, which is reserved "+
			"by name alone. To bind the two, run %s", name, hint.Command(remedy.UndeleteVolumes(name)))
	default:
		return waitf(Transient, reason,
			"kube-controller-manager has not bound it to PersistentVolume %s, which spec.volumeName names%s", name, askBinder)
	}
}

// isKeptOnlyBy reports whether the claim, which names pv, may be all that keeps its volume from being
// deleted. The sidecar doesn't wait for a claim of another namespace.
func isKeptOnlyBy(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) bool {
	return pv.Status.Phase == corev1.VolumeReleased && !guard.Retains(pv) && pv.Spec.ClaimRef.Namespace == claim.Namespace
}

// isReserved reports whether the claimRef of pv excludes the claim.
func isReserved(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) bool {
	ref := pv.Spec.ClaimRef
	if ref == nil {
		return false
	}
	earlierNamesake := ref.UID != "" && ref.UID != claim.UID
	return ref.Namespace != claim.Namespace || ref.Name != claim.Name || earlierNamesake
}
