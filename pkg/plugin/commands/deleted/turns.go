package deleted

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
)

// --restart divides the claims into groups that must restart together. Groups that still serve the
// right data take turns, so that the application stays up. See "Turns" in docs/design/undelete.md.

// takeTurns returns the next step of the group whose turn it is, or the zero step if all are done.
func (r *rescue) takeTurns() step {
	groups := r.groups(lists.Filter(r.plans, func(p plan) bool { return p.situation != claimBound }))

	// Groups that aren't serving go first. They don't wait for each other, because a StatefulSet
	// may recreate one claim only after another.
	var waiting step
	for _, group := range without(groups, r.isServing) {
		s := r.advance(group)
		if s.action == await {
			waiting = s
		} else if s.action != stop {
			return s
		}
	}
	if waiting.action == await {
		return waiting
	}

	// Among the serving groups, those that have begun are tried first, because some of their pods
	// may be down already.
	serving := lists.Filter(groups, r.isServing)
	for _, group := range slices.Concat(lists.Filter(serving, hasBegun), serving) {
		blockers := r.blockers(group)
		if len(blockers) == 0 {
			return r.advance(group)
		}
		awaited := formatNames("pod[|s] %s to be Ready before the next pod stops", podNames(blockers))
		waiting = step{action: await, awaited: awaited}
	}
	return waiting
}

// hasBegun reports whether the restart of any claim in the group has begun.
func hasBegun(group []plan) bool {
	return slices.ContainsFunc(group, func(p plan) bool { return p.ongoingRestart() != nil })
}

// isServing reports whether the group has a Ready pod that works with the right data, so that the
// group has to wait for its turn.
func (r *rescue) isServing(group []plan) bool {
	hasWrongData := slices.ContainsFunc(group, func(p plan) bool { return p.situation == claimRecreated })
	return !hasWrongData && slices.ContainsFunc(r.podsToStop(group), isReady)
}

// groups divides the plans into groups that restart together. The groups are sorted by name, so that
// two concurrent runs choose the same one.
func (r *rescue) groups(plans []plan) [][]plan {
	remaining := map[string][]plan{}
	var recreated []string
	for _, p := range plans {
		remaining[p.target.Name] = append(remaining[p.target.Name], p)
		if p.situation == claimRecreated {
			recreated = append(recreated, p.target.Name)
		}
	}
	take := func(names ...string) (taken []plan) {
		for _, name := range slices.Sorted(slices.Values(names)) {
			taken = append(taken, remaining[name]...)
			delete(remaining, name)
		}
		return taken
	}

	var groups [][]plan
	for _, first := range slices.Sorted(maps.Keys(remaining)) {
		group := take(first)
		// The group grows during this loop, so that each new member pulls in its own partners.
		for i := 0; i < len(group); i++ {
			partners := allClaimsOf(r.workloads.expectedByClaim[group[i].target.Name]...)
			// If recreated claims took turns, replicas with the old data would run next to empty ones.
			if group[i].situation == claimRecreated {
				partners, recreated = append(partners, recreated...), nil
			}
			group = append(group, take(partners...)...)
		}
		if len(group) > 0 {
			groups = append(groups, group)
		}
	}
	return groups
}

// blockers returns the pods outside the group that must become Ready before a Ready pod of the
// group stops. These are the pods of the claims that have already been restarted, and the other
// replicas of the group's StatefulSets.
func (r *rescue) blockers(group []plan) []*corev1.Pod {
	// A Job or a debug pod serves nobody, and a pod that lacks another claim stays Pending until
	// the user redeploys.
	pods := lists.Filter(r.startingPods(), func(pod *corev1.Pod) bool {
		return hasReplacingController(pod) && len(r.missingClaims(r.namespace, []*corev1.Pod{pod})) == 0
	})
	for _, pod := range r.podsToStop(group) {
		if isReady(pod) && isReplica(pod) {
			pods = append(pods, r.unreadyReplicas(pod)...)
		}
	}

	// The group doesn't wait for its own pods.
	for _, p := range group {
		pods = without(pods, func(pod *corev1.Pod) bool { return slices.Contains(allClaimsOf(pod), p.target.Name) })
	}
	return pods
}

// unreadyReplicas returns the replicas of the same StatefulSet that aren't Ready or don't exist yet.
func (r *rescue) unreadyReplicas(replica *corev1.Pod) []*corev1.Pod {
	return lists.Filter(r.workloads.expectedPods, func(pod *corev1.Pod) bool {
		return haveSameController(pod, replica) && !isReady(pod)
	})
}
