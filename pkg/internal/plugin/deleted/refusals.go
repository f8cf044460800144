package deleted

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
)

// wayOut is what the user can do about a refusal. The adviser puts it into words.
type wayOut int

const (
	// inCause: the cause already says it.
	inCause wayOut = iota
	nameCompanions
	nameOrChoose
	removeOwner
	changeTemplate
	useOwnClaim
	reserveAtOnce
	restartByHand
	repeatOrByHand
)

// refusal is why the pods of one claim are not restarted.
type refusal struct {
	plan   plan
	cause  string
	wayOut wayOut
	// isHazard means that data is in danger no matter who stops the pods.
	isHazard bool
}

// rule refuses a restart if check returns a cause.
type rule struct {
	check    func(*rescue, plan) string
	wayOut   wayOut
	isHazard bool
}

// hazards endanger data no matter who stops the pods, so they are reported even if no restart is needed.
var hazards = []rule{
	{check: (*rescue).holdsOtherDeleted, wayOut: nameCompanions, isHazard: true},
	{check: (*rescue).podOwnsClaim, wayOut: removeOwner, isHazard: true},
	{check: (*rescue).missesTemplate, wayOut: changeTemplate, isHazard: true},
}

// obstacles only keep --restart from working. Only the first cause is reported, so the rules that advise a restart by
// hand come after all those that would make it harmful.
var obstacles = []rule{
	{check: (*rescue).namespaceIsTerminating, wayOut: reserveAtOnce},
	{check: (*rescue).dataMayBeGone, wayOut: useOwnClaim},
	{check: (*rescue).cannotSwitch, wayOut: useOwnClaim},
	{check: (*rescue).cannotSee, wayOut: inCause},
	{check: (*rescue).holdsOtherRecreated, wayOut: nameOrChoose},
	{check: (*rescue).hasForeignOwner, wayOut: useOwnClaim},
	{check: (*rescue).manifestNamesVolume, wayOut: useOwnClaim},
	{check: (*rescue).hasForeignFinalizer, wayOut: inCause},
	{check: (*rescue).podMayNotReturn, wayOut: restartByHand},
	{check: (*rescue).podBypassesScheduler, wayOut: restartByHand},
	{check: (*rescue).podMayBeStuck, wayOut: repeatOrByHand},
}

// refusals returns the first refusal of each plan. Nothing may be deleted unless there is none.
func (r *rescue) refusals() (all []refusal) {
	for _, p := range r.plans {
		if p.err != nil {
			all = append(all, refusal{plan: p, cause: p.err.Error()})
			continue
		}
		for _, rule := range r.rulesFor(p) {
			if cause := rule.check(r, p); cause != "" {
				all = append(all, refusal{plan: p, cause: cause, wayOut: rule.wayOut, isHazard: rule.isHazard})
				break
			}
		}
	}
	return all
}

func (r *rescue) rulesFor(p plan) []rule {
	switch {
	case r.hasDeletionsAhead(p) && r.needsRestart(p):
		return slices.Concat(hazards, obstacles)
	case p.begun() != nil: // The pods are down, and a refusal would keep them down.
		return nil
	case p.hasOldClaim() && p.existing != nil:
		return hazards
	case p.situation == claimGone && !p.creates():
		return []rule{{check: (*rescue).missesTemplate, wayOut: changeTemplate, isHazard: true}}
	}
	return nil
}

// deletedCompanions returns the names of the deleted claims that would go with the plan's pods, and come back empty.
func (r *rescue) deletedCompanions(p plan) []string {
	return claimNames(r.companions(p, func(claim *corev1.PersistentVolumeClaim) bool {
		v := r.volumeOf(claim)
		isReserved := v != nil && v.state == reserved && guard.Retains(v.pv) && v.pv.DeletionTimestamp == nil
		// A restart recreates only the named claims, so the new pod would wait for this one forever.
		isSettled := isReserved && (!r.needsRestart(p) || r.isDraining(claim.Name))
		return r.isDeleted(claim) && claim.Spec.VolumeName != "" && !isSettled
	}))
}

func (r *rescue) holdsOtherDeleted(p plan) string {
	return naming("its pods also hold the deleted PVC %s, which is not rescued, and can be erased as soon as they stop", r.deletedCompanions(p))
}

func (r *rescue) holdsOtherRecreated(p plan) string {
	if p.request.PV != "" { // That is how the user asks to switch only one.
		return ""
	}
	return naming("its pods also use the recreated PVC %s, and would start with a mix of old and new data", claimNames(r.companions(p, r.isRecreated)))
}

func (r *rescue) podOwnsClaim(p plan) string {
	for _, pod := range r.app.users(p.target.Name) {
		var owned []string
		for _, claim := range r.claims {
			isOwned := slices.ContainsFunc(claim.OwnerReferences, func(owner metav1.OwnerReference) bool { return owner.UID == pod.UID })
			if isRescued := r.isDeleted(claim) && r.isNamed(claim); isOwned && !isRescued && !isEphemeralOf(pod, claim) {
				owned = append(owned, claim.Name)
			}
		}
		if len(owned) > 0 {
			return naming("pod "+pod.Name+" owns PVC %s, which would be deleted with it", owned)
		}
	}
	return ""
}

func isEphemeralOf(pod *corev1.Pod, claim *corev1.PersistentVolumeClaim) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Ephemeral != nil && waits.ClaimName(pod, &v) == claim.Name })
}

func (r *rescue) missesTemplate(p plan) string {
	set, claim := r.app.template(p.target.Name)
	// If the set has no such replica, the restart recreates the claim from its copy.
	if usesCopy := r.needsRestart(p) && !r.app.isFromTemplate(p.target.Name, r.expected); set == nil || usesCopy {
		return ""
	}
	misfit := rebind.Misfit(claim, p.pv)
	if hasOtherVolume(claim, p.pv) {
		misfit = "the template names volume " + claim.Spec.VolumeName
	}
	if misfit == "" {
		return ""
	}
	return fmt.Sprintf("it would come back empty, because the volume does not fit the template of StatefulSet %s: %s", set.Name, misfit)
}

func (r *rescue) namespaceIsTerminating(p plan) string {
	if r.namespaces[p.target.Namespace].missing {
		return "its namespace is Terminating, so no new PVC can be created there"
	}
	return ""
}

func (r *rescue) dataMayBeGone(p plan) string {
	if p.situation == claimRecreated && !p.safe.covers(r.now) {
		return "the old data may be gone: " + p.safe.doubt
	}
	return ""
}

// cannotSwitch checks that the old volume can take the place of the interim one, and that the interim one can be kept.
func (r *rescue) cannotSwitch(p plan) string {
	switch misfit := rebind.Misfit(p.existing, p.pv); {
	case p.situation != claimRecreated:
	case misfit != "":
		return "the old volume does not fit, because " + misfit
	case rebind.RestoredByVelero(p.existing):
		return "Velero restored it, and another restore would overwrite the old volume"
	case p.interim == nil, p.interim.pv.DeletionTimestamp != nil:
		return "its current PersistentVolume might not be kept"
	}
	return ""
}

func (r *rescue) cannotSee(p plan) string {
	switch namespaceErr := r.namespaces[p.target.Namespace].err; {
	case r.app.podsErr != nil:
		return r.app.checkPods().Error()
	case r.app.setsErr != nil && slices.ContainsFunc(r.app.users(p.target.Name), isReplica):
		return "its StatefulSet is unknown (" + waits.Unreadable("list statefulsets", r.app.setsErr) + ")"
	case namespaceErr != nil:
		return "its namespace might be Terminating (" + waits.Unreadable("get namespaces", namespaceErr) + ")"
	}
	return ""
}

func (r *rescue) hasForeignOwner(p plan) string {
	if r.recreatedBySet(p) {
		return ""
	}
	var owners []string
	for _, owner := range p.existing.OwnerReferences {
		if kindOf(owner) != statefulSetKind {
			owners = append(owners, owner.Kind+" "+owner.Name)
		}
	}
	return naming("it belongs to %s, which might overwrite the rescued data, or not accept a new PVC", owners)
}

func (r *rescue) manifestNamesVolume(p plan) string {
	if p.situation == claimRecreated && !metav1.HasAnnotation(p.existing.ObjectMeta, storagehelpers.AnnBoundByController) {
		return "its manifest sets volumeName, so the next apply would fail with another volume"
	}
	return ""
}

func (r *rescue) hasForeignFinalizer(p plan) string {
	foreign := filter(p.existing.Finalizers, func(name string) bool {
		return name != waits.FinalizerInUse && name != metav1.FinalizerDeleteDependents
	})
	return naming("the finalizer %s would keep the PVC, and the application would stay down. Run undelete again once that finalizer is gone", foreign)
}

func (r *rescue) podMayNotReturn(p plan) string {
	pods := filter(r.unfinished(p), func(pod *corev1.Pod) bool { return !slices.Contains(replacingKinds, kindOf(controllerOf(pod))) })
	return naming("pod %s might not come back, because no ReplicaSet, ReplicationController, StatefulSet or DaemonSet controls it", podNames(pods))
}

func (r *rescue) podBypassesScheduler(p plan) string {
	if r.recreatedBySet(p) { // A StatefulSet creates no pod until the deleted claim is gone.
		return ""
	}
	return naming("the template of pod %s sets nodeName, so each replacement would hold the deleted PVC too", podNames(filter(r.unfinished(p), bypassesScheduler)))
}

func (r *rescue) podMayBeStuck(p plan) string {
	scheduled := filter(r.unfinished(p), isScheduled)
	// Once the restart has begun, a stopping pod is its own doing.
	if p.existing.DeletionTimestamp == nil || p.begun() != nil || !slices.ContainsFunc(scheduled, isReady) {
		return ""
	}
	return naming("pod %s is stopping or not Ready. If its node is down, it never releases the PVC, and the Ready pods would not come back",
		podNames(slices.DeleteFunc(scheduled, isReady)))
}

// naming formats a text with the names of the objects that it is about. It returns "" if there are none.
func naming(format string, names []string) string {
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf(format, strings.Join(slices.Sorted(slices.Values(names)), ", "))
}

func claimNames(claims []*corev1.PersistentVolumeClaim) (names []string) {
	for _, claim := range claims {
		names = append(names, claim.Name)
	}
	return names
}
