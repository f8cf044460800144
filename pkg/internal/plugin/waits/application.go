package waits

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// Application is a pod or a workload that a user asks about, with its pods.
type Application struct {
	Object metav1.Object
	Pods   []*corev1.Pod
}

// Claims returns the sorted names of the PVCs that the application uses or is about to create.
func (a Application) Claims() []string {
	w, _ := creatorOf(a.Object)
	names := sets.New[string]()
	for _, key := range w.nextClaims() {
		if template, _ := w.templateOf(key.Name); template != nil || w.wanted == 0 {
			names.Insert(key.Name)
		}
	}
	for _, pod := range a.Pods {
		names.Insert(claimNames(pod)...)
	}
	for _, v := range a.volumes() {
		if v.PersistentVolumeClaim != nil {
			names.Insert(v.PersistentVolumeClaim.ClaimName)
		}
	}
	return sets.List(names)
}

func (a Application) volumes() []corev1.Volume {
	_, volumes := creatorOf(a.Object)
	volumes = slices.Clone(volumes)
	for _, pod := range a.Pods {
		volumes = append(volumes, pod.Spec.Volumes...)
	}
	return volumes
}

// troubledPods includes the failed pods only if no other pod has taken their place.
func (c *Cluster) troubledPods(a Application) []*corev1.Pod {
	if slices.ContainsFunc(a.Pods, func(pod *corev1.Pod) bool { return pod.Status.Phase != corev1.PodFailed }) {
		return filter(a.Pods, c.isFollowed)
	}
	return filter(a.Pods, func(pod *corev1.Pod) bool { return isDone(pod) || c.isFollowed(pod) })
}

// AskAbout puts the pods of the application first in all further answers.
func (c *Cluster) AskAbout(a Application) {
	c.application = a.Pods
	c.asked = c.troubledPods(a)
}

// WithoutClaims describes an application that has no PVC, in a clause without a subject.
func (c *Cluster) WithoutClaims(a Application) string {
	isStorage := func(v corev1.Volume) bool {
		return v.ConfigMap == nil && v.Secret == nil && v.Projected == nil && v.DownwardAPI == nil && v.EmptyDir == nil
	}
	text := "uses no PVC, so no storage is involved"
	if inline := filter(a.volumes(), isStorage); len(inline) > 0 {
		text = "uses no PVC, but defines the volume " + inline[0].Name + " in its own spec"
	}
	if pods := c.troubledPods(a); len(pods) > 0 {
		return clauses(text, use{Cluster: c, pod: pods[0], pvc: &corev1.PersistentVolumeClaim{}}.wait().Cause)
	}
	return text
}

// Choose returns the PVC that most likely holds up the application, which must have one. Call
// AskAbout first.
func (c *Cluster) Choose(a Application) string {
	names := a.Claims()
	ranks := map[string]suspicion{}
	for _, name := range names {
		ranks[name] = c.suspicionOf(types.NamespacedName{Namespace: a.Object.GetNamespace(), Name: name})
	}
	return slices.MaxFunc(names, func(a, b string) int { return cmp.Compare(ranks[a], ranks[b]) })
}

func (c *Cluster) isAsked(pod *corev1.Pod) bool {
	return slices.ContainsFunc(c.asked, func(asked *corev1.Pod) bool { return asked.UID == pod.UID })
}

// suspicion is how likely a PVC is to hold up its application. It never decides a verdict.
type suspicion int

const (
	healthy suspicion = iota
	notNeededYet
	notMounted
	// sharesTrouble means that its pod isn't working, but nothing points to this PVC.
	sharesTrouble
	changing
	limitsNodes
	awaitsNode
	namedByWarning
	notBound
	hasCause
)

func (c *Cluster) suspicionOf(key types.NamespacedName) suspicion {
	pods := filter(c.asked, func(pod *corev1.Pod) bool { return slices.Contains(claimNames(pod), key.Name) })
	claim, _ := c.claim(key.Namespace, key.Name)
	switch {
	case claim == nil && c.OfMissing(key).Level > Intended:
		return hasCause
	case claim == nil:
		return notNeededYet
	case slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return isKeptOutBy(pod, claim) }):
		return hasCause
	case ClaimWaits(claim):
		return c.suspicionOfWaiting(claim, pods)
	}

	rank := healthy
	if len(c.OfUnmounted(claim)) > 0 {
		rank = notMounted
	}
	pv := c.PVs[claim.Spec.VolumeName]
	isDataInDanger := IsDeletedInUse(pv) || len(c.OfEarlierMount(claim)) > 0
	if isDataInDanger || slices.ContainsFunc(c.ofBound(claim, nil, use.wait), func(f Finding) bool { return f.Level > Intended }) {
		rank = changing
	}
	for _, pod := range pods {
		rank = max(rank, use{Cluster: c, pod: pod, pvc: claim, pv: pv}.suspicion())
	}
	return rank
}

func (c *Cluster) suspicionOfWaiting(claim *corev1.PersistentVolumeClaim, pods []*corev1.Pod) suspicion {
	class := c.Classes[volume.ClassName(claim)]
	f := ClaimFacts{Claim: claim, Class: class, Events: c.Events[wellknown.KindClaim].seen()[claim.UID]}
	switch {
	case claim.DeletionTimestamp != nil, f.LastFailure().OfAttempt(), isStatic(class) && !c.hasFittingPV(claim):
		return hasCause
	case !c.mayAwaitPod(claim):
		return notBound
	case len(pods) == 0:
		return notNeededYet
	}
	f.Cluster = c
	if f.classObstacle(pods[0]).cause != "" {
		return hasCause
	}
	return awaitsNode
}

func (u use) suspicion() suspicion {
	isScheduled := u.pod.Spec.NodeName != ""
	switch {
	case isScheduled && u.isMounted(u.pod):
	case u.unreachable(u.pod, u.pv) != "", isScheduled && u.volumeState() != "", u.soleHolder() != "":
		return hasCause
	case len(mentioning(u.currentWarnings(u.pod), u.pvc.Spec.VolumeName)) > 0:
		return namedByWarning
	case !isScheduled && len(affinityOf(u.pv)) > 0:
		return limitsNodes
	}
	return sharesTrouble
}
