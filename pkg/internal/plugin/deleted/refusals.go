package deleted

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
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
	repeatLater
	handOver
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
	{check: (*rescue).namesakeIsVanishing, wayOut: inCause, isHazard: true},
	{check: (*rescue).retainIsReverted, wayOut: inCause, isHazard: true},
	{check: (*rescue).podOwnsClaim, wayOut: removeOwner, isHazard: true},
	{check: (*rescue).missesTemplate, wayOut: changeTemplate, isHazard: true},
}

// obstacles only keep --restart from working. Only the first cause is reported, so the rules that advise a restart by
// hand come after all those that would make it harmful.
var obstacles = []rule{
	{check: (*rescue).namespaceIsTerminating, wayOut: reserveAtOnce},
	{check: (*rescue).dataMayBeGone, wayOut: useOwnClaim},
	{check: (*rescue).cannotSwitch, wayOut: useOwnClaim},
	{check: (*rescue).cannotSee, wayOut: repeatLater},
	{check: (*rescue).holdsOtherRecreated, wayOut: nameOrChoose},
	{check: (*rescue).hasForeignOwner, wayOut: useOwnClaim},
	{check: (*rescue).manifestNamesVolume, wayOut: useOwnClaim},
	{check: (*rescue).earlierReplicaIsDown, wayOut: repeatLater},
	{check: (*rescue).hasForeignFinalizer, wayOut: restartByHand},
	{check: (*rescue).podMayNotReturn, wayOut: restartByHand},
	{check: (*rescue).podBypassesScheduler, wayOut: restartByHand},
	{check: (*rescue).staysCloneSource, wayOut: repeatOrByHand},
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
	case p.hasOldClaim(), p.situation == claimGone && !p.creates():
		return hazards
	}
	return nil
}

func (r *rescue) holdsOtherDeleted(p plan) string {
	return naming("its pods also use the deleted PVC[|s] %s, which [is|are] not rescued, and can be erased or come back empty", r.deletedCompanions(p))
}

// namesakeIsVanishing looks for an unprotected volume that the pods may have from an earlier claim.
func (r *rescue) namesakeIsVanishing(p plan) string {
	for _, v := range r.byClaim[p.target] {
		switch {
		case v.needsCopy() && (v.heldBy != nil || v.isVanishing()):
			return v.copyWarning()
		case v.mayBeVanishing():
			return v.unknownFate().Error()
		case v.vanishesWithRetain():
			return "PersistentVolume " + v.pv.Name + " of an earlier PVC is being deleted, and is still attached. " + saveWithoutRestart
		}
	}
	return ""
}

func (r *rescue) holdsOtherRecreated(p plan) string {
	if p.request.PV != "" { // That is how the user asks to switch only one.
		return ""
	}
	isRecreated := func(name types.NamespacedName) bool { return r.claims[name] != nil && r.isRecreated(r.claims[name]) }
	return naming("its pods also use the recreated PVC[|s] %s, and would start with a mix of old and new data", r.companions(p, isRecreated))
}

func (r *rescue) podOwnsClaim(p plan) string {
	if p.existing == nil { // No pod has to stop.
		return ""
	}
	for _, pod := range r.affected(p) {
		var owned []string
		for _, claim := range r.claims {
			isRescued := r.isDeleted(claim) && r.isNamed(claim.Name)
			if waits.OwnsLastingClaim(pod, claim) && !isRescued {
				owned = append(owned, claim.Name)
			}
		}
		if len(owned) > 0 {
			return naming("pod "+pod.Name+" owns PVC[|s] %s, which would be deleted with it", owned)
		}
	}
	return ""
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
	case misfit != "" && !r.hasNewerTemplate(p):
		return "the old volume does not fit, because " + misfit
	case rebind.RestoredByVelero(p.existing):
		return "Velero restored it, and another restore would overwrite the old volume"
	case p.interim == nil, p.interim.pv.DeletionTimestamp != nil, p.interim.ignoresRetain():
		return "its current PersistentVolume might not be kept"
	}
	return ""
}

// hasNewerTemplate reports whether the next claim comes from a StatefulSet that was recreated after
// the existing one, as the way out changeTemplate advises. A claim that differs from an older
// template was changed on purpose.
func (r *rescue) hasNewerTemplate(p plan) bool {
	set, _ := r.app.template(p.target.Name)
	return set != nil && r.recreatedBySet(p) && p.existing.CreationTimestamp.Before(&set.CreationTimestamp)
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
		// A StatefulSet that scales down hands the claim to the replica that it removes.
		if kindOf(owner) != statefulSetKind && !isOwnReplica(owner, p.existing) {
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

// earlierReplicaIsDown concerns only recreated claims, because the others wait for their turn until all replicas are Ready.
func (r *rescue) earlierReplicaIsDown(p plan) string {
	if p.situation != claimRecreated {
		return ""
	}
	var down []*corev1.Pod
	for _, replica := range filter(r.affected(p), isReady) {
		down = append(down, filter(r.app.awaitedReplicas(replica, r.expected), func(pod *corev1.Pod) bool {
			return !isReady(pod) && !slices.ContainsFunc(claimsOf([]*corev1.Pod{pod}), r.isNamed)
		})...)
	}
	return naming("the earlier replica[|s] %s [is|are] not Ready, so the StatefulSet would not recreate the PVC's pod", podNames(down))
}

func (r *rescue) hasForeignFinalizer(p plan) string {
	known := []string{waits.FinalizerInUse, metav1.FinalizerDeleteDependents, wellknown.FinalizerCloneSource}
	foreign := filter(p.existing.Finalizers, func(name string) bool { return !slices.Contains(known, name) })
	return naming("the finalizer[|s] %s might keep the PVC even without its pods, and the application would stay down", foreign)
}

// staysCloneSource checks that the sidecar will remove its finalizer, which a claim keeps after its last clone until it is deleted.
func (r *rescue) staysCloneSource(p plan) string {
	if !slices.Contains(p.existing.Finalizers, wellknown.FinalizerCloneSource) {
		return ""
	}
	var clones []string
	for _, claim := range r.claims {
		if source.Pending(claim) && source.Key(claim) == source.ClaimKey(p.target.Namespace, p.target.Name) {
			clones = append(clones, claim.Name)
		}
	}
	if !cmp.Or(p.interim, p.volume).driver.isActive {
		return "no sidecar is seen to work that would remove the finalizer " + wellknown.FinalizerCloneSource + ", so the application would stay down"
	}
	return naming("its clone[|s] %s [is|are] still Pending, so the PVC would stay, and the application would be down meanwhile", clones)
}

func (r *rescue) podMayNotReturn(p plan) string {
	return naming("pod[|s] %s might not come back, because no ReplicaSet, ReplicationController, StatefulSet or DaemonSet controls [it|them]",
		podNames(slices.DeleteFunc(r.unfinished(p), isReplaced)))
}

func (r *rescue) podBypassesScheduler(p plan) string {
	return naming("the template of pod[|s] %s sets nodeName, so each replacement would hold the deleted PVC too", podNames(r.pinned(p)))
}

func (r *rescue) podMayBeStuck(p plan) string {
	scheduled := filter(r.affected(p), isScheduled)
	// Once the restart has begun, a stopping pod is its own doing.
	if p.begun() != nil || !slices.ContainsFunc(scheduled, isReady) {
		return ""
	}
	stuck := filter(scheduled, func(pod *corev1.Pod) bool {
		// A pod of a recreated claim is often not Ready just because its volume is empty.
		mayBeOnDeadNode := p.existing.DeletionTimestamp != nil && !isReady(pod) && !workload.HasEnded(pod)
		return isStopping(pod) || mayBeOnDeadNode
	})
	return naming("pod[|s] %s [is|are] stopping or not Ready. If a finalizer or a dead node keeps a pod, it never releases the PVC, "+
		"and the Ready pods would not come back", podNames(stuck))
}

// inflection matches a choice between singular and plural, such as "[is|are]".
var inflection = regexp.MustCompile(`\[(\w*)\|(\w*)\]`)

// naming formats a text with the names of the objects that it is about, and resolves its inflections. It returns "" if
// there are no names.
func naming(format string, names []string) string {
	if len(names) == 0 {
		return ""
	}
	form := "$1"
	if len(names) > 1 {
		form = "$2"
	}
	return fmt.Sprintf(inflection.ReplaceAllString(format, form), strings.Join(slices.Sorted(slices.Values(names)), ", "))
}
