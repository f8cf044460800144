package deleted

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
)

// adviser decides what the user has to do next in one namespace. It considers all results together, because a pod can
// have several claims. A user who runs its commands unchanged must get the data back, and erase nothing else.
type adviser struct {
	*snapshot
	// request has the namespace and the flags of the command.
	request
	results []*result
	// all is set for --all, which also meets healthy claims.
	all bool
	// incomplete is set if any request of the command has not succeeded.
	incomplete bool
}

// advise returns paragraphs.
func (a adviser) advise() []string {
	var rescues []plan
	var claims []*corev1.PersistentVolumeClaim
	for _, r := range a.results {
		if r.plan.podsRun || r.plan.vanishes {
			rescues = append(rescues, r.plan)
		}
		if claim := cmp.Or(r.plan.holder(), r.plan.replacement()); claim != nil && (!a.all || a.isDeleted(claim)) {
			claims = append(claims, claim)
		}
	}
	_, alsoDeleted := a.podsOf(claims)
	companions, err := a.companions(alsoDeleted)
	switch {
	case err != nil:
		return []string{fmt.Sprintf("Don't stop any pod yet: %v.", err)}
	case len(companions) > 0:
		return []string{"The same pods hold other deleted PVCs, whose data can be erased as soon as the pods stop. Run this now: " +
			a.undelete(append(a.arguments(), companions...)...)}
	case len(rescues) > 0:
		return append(a.rescue(rescues), a.leftBehind()...)
	case a.incomplete: // An application that is deployed before all its volumes are reserved gets empty ones.
		return nil
	}
	return a.afterSuccess()
}

// podsOf returns the pods that must be deleted so that the claims can go, and all deleted claims that go with those pods.
func (a adviser) podsOf(claims []*corev1.PersistentVolumeClaim) (pods []string, deleted []*corev1.PersistentVolumeClaim) {
	for queue := slices.Clone(claims); len(queue) > 0; queue = queue[1:] {
		for _, pod := range a.users(queue[0]) {
			if pod.DeletionTimestamp == nil {
				pods = appendNew(pods, pod.Name)
			}
			for _, source := range pod.Spec.Volumes {
				claim := a.claims[types.NamespacedName{Namespace: pod.Namespace, Name: waits.ClaimName(pod, &source)}]
				if source.Ephemeral == nil && a.isDeleted(claim) && !slices.Contains(deleted, claim) {
					deleted, queue = append(deleted, claim), append(queue, claim)
				}
			}
		}
	}
	slices.Sort(pods)
	return pods, deleted
}

// companions returns the names of the deleted claims that still have to be undeleted. It returns an error if one of them
// needs a decision of the user first.
func (a adviser) companions(deleted []*corev1.PersistentVolumeClaim) (names []string, _ error) {
	for _, claim := range deleted {
		v := a.named(claim.Spec.VolumeName)
		isKept := v != nil && guard.Retains(v.pv) && v.pv.DeletionTimestamp == nil
		handles := func(r *result) bool {
			return r.Claim == claim.Name && (r.plan.holder() != nil || (r.plan.replacement() != nil && isKept))
		}
		if claim.Spec.VolumeName == "" || (isKept && v.state == reserved) || slices.ContainsFunc(a.results, handles) {
			continue
		}
		r := a.request
		r.Claim, r.PV, r.asClaim = claim.Name, "", ""
		hasFailed := slices.ContainsFunc(a.results, func(done *result) bool { return done.Claim == claim.Name })
		if p, err := a.decide(r); err != nil || p.vanishes || hasFailed {
			return nil, fmt.Errorf("the pods also hold the deleted PVC %s, which is not rescued. "+
				"Name all these PVCs in one undelete command, and resolve what it reports", claim.Name)
		}
		names = append(names, claim.Name)
	}
	return names, nil
}

// rescue returns the commands for volumes that have Retain, and whose deleted claims are still held by pods.
func (a adviser) rescue(plans []plan) []string {
	var before, after, reserve, recreated []string
	var claims []*corev1.PersistentVolumeClaim
	for _, p := range plans {
		claims = append(claims, p.holder())
		if !p.vanishes {
			reserve = append(reserve, p.argument())
			continue
		}
		name := p.pv.Name
		before = append(before, a.kubectl("get pv "+name+" -o yaml > "+name+".yaml"))
		after = append(after, a.kubectl("wait --for=delete --timeout=1h pv/"+name), a.kubectl("create -f "+name+".yaml"))
		recreated = append(recreated, "pv/"+name)
	}
	if err := a.pods[a.Namespace].check(); err != nil {
		return []string{"Don't stop any pod yet: " + err.Error() + ". First save the PersistentVolume, so that you can recreate it: " + strings.Join(before, " ")}
	}
	pods, _ := a.podsOf(claims)
	if len(reserve) > 0 {
		before = append(before, a.undelete(append(reserve, "--reserve-now")...))
	}
	commands := strings.Join(slices.Concat(before, a.deletePods(pods), after), " ")
	if len(recreated) > 0 {
		return []string{"Save the PersistentVolume now, and recreate it after its pods have stopped. Don't continue if a command fails: " +
			commands + " " + a.undelete(recreated...)}
	}
	return []string{"When you are ready to restart the application, run: " + commands}
}

// leftBehind returns what remains to be done after the commands of rescue. Those name only the claims that pods still hold,
// so their output would suggest that the whole application is ready.
func (a adviser) leftBehind() []string {
	var recreated, failed []string
	for _, r := range a.results {
		switch p := r.plan; {
		case p.podsRun, p.vanishes:
		case !r.Success:
			failed = appendNew(failed, r.name(false))
		case p.replacement() != nil:
			recreated = append(recreated, p.argument())
		}
	}
	switch {
	case len(failed) > 0:
		return []string{"Don't redeploy until you have resolved what is reported for " + waits.Enumerate(failed, ", ") +
			". Otherwise, the application can come back without that data."}
	case len(recreated) == 0:
		return nil
	case a.all:
		return []string{keepsNewVolume}
	}
	return []string{"Afterward, to switch the recreated PVCs back to their old data, run: " + a.undelete(recreated...)}
}

// keepsNewVolume is the advice of --all for a recreated claim, which may be healthy.
const keepsNewVolume = "A recreated PVC keeps its new volume. To switch one back, run undelete with its name instead of --all."

// afterSuccess returns how the application gets the volumes, which are all reserved or bound.
func (a adviser) afterSuccess() []string {
	var advice []string
	var switching []plan
	anyReserved := false
	for _, r := range a.results {
		p := r.plan
		anyReserved = anyReserved || r.Outcome == outcomeReserved
		switch {
		case r.Outcome == outcomeSkipped:
		case r.Outcome == outcomeBound:
			advice = appendNew(advice, "Use the PVC in a pod. Kubernetes may take a few seconds to show it as Bound. Deleting the PVC releases its volume again.")
		case p.holder() != nil && a.hasRunningPod(p.holder()):
			advice = appendNew(advice, "The deleted PVC stays until you delete its pods. Once it is gone, redeploy, unless a controller recreates it.")
		case p.holder() != nil:
			advice = appendNew(advice, "Once the deleted PVC is gone, redeploy, unless a controller recreates it.")
		case p.existing == nil:
			advice = appendNew(advice, "Redeploy the application. The new PVC must not request more than the volume offers.")
		case p.replacement() != nil && a.all:
			advice = appendNew(advice, keepsNewVolume)
		case a.obstacle(p) != "":
			advice = append(advice, fmt.Sprintf("Don't delete PVC %s: %s. To give the old volume a PVC of its own, run: %s",
				p.target.Name, a.obstacle(p), a.undeleteAsOwnClaim(p.pv.Name, p.target.Name)))
		case p.replacement() == nil:
			advice = append(advice, fmt.Sprintf("PVC %s is Pending. If it gets a volume other than %s, run undelete again. To find out, run: %s",
				p.target.Name, p.pv.Name, a.kubectl("-n "+a.Namespace+" get pvc "+p.target.Name)))
		default:
			switching = append(switching, p)
		}
	}
	if anyReserved {
		advice = append(advice, undo.RestoreWarning)
	}
	return append(a.switchBack(switching), advice...)
}

// obstacle returns why deleting the existing claim would not bring the old volume into use safely, or "".
func (a adviser) obstacle(p plan) string {
	switch misfit, newer := rebind.Misfit(p.existing, p.pv), a.named(p.existing.Spec.VolumeName); {
	case misfit != "":
		return "the old volume does not fit, because " + misfit
	case p.replacement() == nil:
		return ""
	case rebind.RestoredByVelero(p.existing):
		return "Velero restored it, and another restore would overwrite the old volume"
	case newer == nil, newer.claim != p.target, newer.pv.DeletionTimestamp != nil:
		return "its current PersistentVolume might not be kept"
	case a.pods[a.Namespace].err != nil:
		return a.pods[a.Namespace].check().Error()
	}
	return ""
}

// switchBack returns the commands that replace recreated claims, and says what happens to their current volumes.
func (a adviser) switchBack(plans []plan) []string {
	if len(plans) == 0 {
		return nil
	}
	var commands, names, fates []string
	var claims []*corev1.PersistentVolumeClaim
	for _, p := range plans {
		newer := a.named(p.existing.Spec.VolumeName)
		fate := "stays in PersistentVolume " + newer.pv.Name + ", with the reclaim policy Retain"
		if delay := newer.certainDelay(a.now); delay > 0 {
			fate = "will be kept for " + duration.HumanDuration(delay)
		} else if !guard.Retains(newer.pv) {
			commands = append(commands, hint.Command(undo.Retain("kubectl", newer.pv.Name)))
		}
		// By the time the user runs the command, the name of a claim that is deleted already may belong to its successor.
		if !a.isDeleted(p.existing) {
			names = appendNew(names, p.target.Name)
		}
		claims = append(claims, p.existing)
		fates = appendNew(fates, fmt.Sprintf("Data written since PVC %s was recreated %s.", p.target.Name, fate))
	}
	if len(names) > 0 {
		commands = append(commands, a.kubectl("-n "+a.Namespace+" delete pvc "+strings.Join(names, " ")+" --wait=false"))
	}
	pods, _ := a.podsOf(claims)
	advice := []string{"Once the PVC is gone, redeploy, unless a controller recreates it."}
	if commands = append(commands, a.deletePods(pods)...); len(commands) > 0 {
		advice = slices.Insert(advice, 0, "To switch back, run: "+strings.Join(commands, " "))
	}
	return append(advice, fates...)
}

// arguments returns the names with which the results that have a plan were requested.
func (a adviser) arguments() (names []string) {
	for _, r := range a.results {
		if r.plan.volume != nil {
			names = append(names, r.plan.argument())
		}
	}
	return names
}

func (a adviser) deletePods(pods []string) []string {
	if len(pods) == 0 {
		return nil
	}
	return []string{a.kubectl("-n " + a.Namespace + " delete pod " + strings.Join(pods, " "))}
}

func (a adviser) kubectl(arguments string) string {
	return hint.Command("kubectl " + arguments)
}

// undelete returns our own command with the given arguments, and with the consent that the user has given already.
func (a adviser) undelete(arguments ...string) string {
	if a.trustNamespace {
		arguments = append(arguments, "--trust-namespace")
	}
	return hint.Plugin("undelete -n " + a.Namespace + " " + strings.Join(arguments, " "))
}

// undeleteAsOwnClaim returns the command that gives the volume a name that no claim or volume has.
func (a adviser) undeleteAsOwnClaim(pvName, oldName string) string {
	claim := types.NamespacedName{Namespace: a.Namespace, Name: oldName}
	for a.claims[claim] != nil || len(a.byClaim[claim]) > 0 {
		claim.Name += "-old"
	}
	return a.undelete("pv/"+pvName, "--as-claim", claim.Name)
}
