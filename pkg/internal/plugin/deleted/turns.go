package deleted

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// takeTurns returns the next step of the group whose turn it is.
func (r *rescue) takeTurns() step {
	var waiting step
	var serving [][]plan
	for _, group := range r.groups() {
		if r.isServing(group) {
			serving = append(serving, group)
			continue
		}
		// The other groups don't wait for each other, because a StatefulSet may recreate one claim only after another.
		if s := r.advance(group); s.action == await {
			waiting = s
		} else if s.action != stop {
			return s
		}
	}
	if waiting.action == await {
		return waiting
	}
	// A group that has begun goes first, because some of its pods may be down.
	begun := filter(serving, func(group []plan) bool {
		return slices.ContainsFunc(group, func(p plan) bool { return p.begun() != nil })
	})
	for _, group := range slices.Concat(begun, serving) {
		blockers := r.blockers(group)
		if len(blockers) == 0 {
			return r.advance(group)
		}
		waiting = step{action: await, awaited: naming("pod[|s] %s to be Ready before the next pod stops", podNames(blockers))}
	}
	return waiting
}

// isServing reports whether the group has a Ready pod that works with the right data, and so has to wait for its turn.
func (r *rescue) isServing(group []plan) bool {
	isRecreated := func(p plan) bool { return p.situation == claimRecreated }
	return !slices.ContainsFunc(group, isRecreated) && slices.ContainsFunc(r.podsToStop(group), isReady)
}

// groups divides the claims that are not back yet into those that go together. They are sorted by name, so that two
// runs choose the same group.
func (r *rescue) groups() (all [][]plan) {
	left := filter(r.plans, func(p plan) bool { return p.situation != claimBound })
	slices.SortFunc(left, func(a, b plan) int { return cmp.Compare(a.target.Name, b.target.Name) })
	for len(left) > 0 {
		group := []plan{left[0]}
		left = left[1:]
		for i := 0; i < len(group); i++ {
			together := r.goesWith(group[i])
			group = append(group, filter(left, together)...)
			left = slices.DeleteFunc(left, together)
		}
		all = append(all, group)
	}
	return all
}

func (r *rescue) goesWith(p plan) func(plan) bool {
	pods := usersAmong(r.expected, p.target.Name)
	return func(other plan) bool {
		// If recreated claims took turns, replicas with the old data would run next to empty ones.
		bothRecreated := p.situation == claimRecreated && other.situation == claimRecreated
		return bothRecreated || len(usersAmong(pods, other.target.Name)) > 0
	}
}

// blockers returns the pods outside the group that must be Ready before a Ready pod of the group stops: the other replicas
// of its StatefulSets, and the pods of the claims that are back.
func (r *rescue) blockers(group []plan) []*corev1.Pod {
	// A pod that lacks another claim stays Pending until the user redeploys, and a Job or a debug pod serves nobody.
	pods := filter(r.starting(), func(pod *corev1.Pod) bool {
		return isReplaced(pod) && len(r.lackedClaims(r.namespace, []*corev1.Pod{pod})) == 0
	})
	for _, replica := range filter(filter(r.podsToStop(group), isReady), isReplica) {
		pods = append(pods, filter(r.expected, func(pod *corev1.Pod) bool {
			return controllerOf(pod).UID == controllerOf(replica).UID && !isReady(pod)
		})...)
	}
	for _, p := range group {
		inside := usersAmong(pods, p.target.Name)
		pods = slices.DeleteFunc(pods, func(pod *corev1.Pod) bool { return slices.Contains(inside, pod) })
	}
	return pods
}

// starting returns the unfinished pods that aren't Ready yet, although their claim is back.
func (r *rescue) starting() (pods []*corev1.Pod) {
	for _, p := range r.plans {
		if p.situation == claimBound {
			pods = append(pods, usersAmong(r.expected, p.target.Name)...)
		}
	}
	return filter(pods, func(pod *corev1.Pod) bool { return !isReady(pod) && !workload.HasEnded(pod) })
}
