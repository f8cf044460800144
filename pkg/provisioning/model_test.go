package provisioning

import (
	"fmt"
	"slices"
	"sync"
	"testing"
)

// model has all reachable states of the world, by their number.
type model struct {
	worlds []world
	from   []edge // the first move to a state, with the previous state
	edges  [][]edge
}

type edge struct {
	name  string
	world int
	input Input
}

// models has the model for each trouble.
var models = sync.OnceValue(func() map[trouble]*model {
	all := map[trouble]*model{}
	for _, t := range troubles {
		all[t] = explore(newWorld(t))
	}
	return all
})

func explore(begin world) *model {
	m := &model{worlds: []world{begin}, from: []edge{{}}}
	numbers := map[world]int{begin: 0}
	for i := 0; i < len(m.worlds); i++ {
		var edges []edge
		for _, mv := range m.worlds[i].moves() {
			number, known := numbers[mv.next]
			if !known {
				number = len(m.worlds)
				numbers[mv.next] = number
				m.worlds, m.from = append(m.worlds, mv.next), append(m.from, edge{name: mv.name, world: i})
			}
			edges = append(edges, edge{mv.name, number, mv.input})
		}
		m.edges = append(m.edges, edges)
	}
	return m
}

// path returns the moves from the first state to a state.
func (m *model) path(i int) (moves []string) {
	for ; i != 0; i = m.from[i].world {
		moves = append(moves, m.from[i].name)
	}
	slices.Reverse(moves)
	return moves
}

// inAllStates calls check for each state of each model. It returns what is wrong, empty for nothing.
func inAllStates(t *testing.T, check func(m *model, i int) string) {
	t.Helper()
	t.Parallel()
	for name, m := range models() {
		if len(m.worlds) < 200 {
			t.Errorf("%s: only %d states", name, len(m.worlds))
		}
		for i := range m.worlds {
			if wrong := check(m, i); wrong != "" {
				t.Errorf("%s: after %q:\n%s", name, m.path(i), wrong)
				break
			}
		}
	}
}

// A volume that exists, or may come to exist, has a PersistentVolume, a record or a report. Without Leases, only a crash
// loses one.
func TestModelLosesNoVolume(t *testing.T) {
	inAllStates(t, func(m *model, i int) string {
		for _, e := range m.edges[i] {
			before, after := m.worlds[i], m.worlds[e.world]
			if before.tracked() && !after.tracked() && (!after.dead || after.trouble != refusedLeases) {
				return "a volume is lost when " + e.name
			}
		}
		return ""
	})
}

func TestModelDeletesNoData(t *testing.T) {
	inAllStates(t, func(m *model, i int) string {
		switch w := m.worlds[i]; {
		case w.data && w.backend != exists:
			return "retained data is deleted"
		case w.erased:
			return "data that a claim needs is deleted"
		case w.deleting && w.recorded():
			return "a volume is deleted while a Lease has its operation, so that a later process would create it again"
		}
		return ""
	})
}

// While the driver is at work on a volume, the loss of its node causes no request for another one. If that is given up,
// or a corrected class replaces the request of a volume that exists, there is a report.
func TestModelCollectsSlowVolume(t *testing.T) {
	inAllStates(t, func(m *model, i int) string {
		switch w := m.worlds[i]; {
		case w.second && !w.mayGiveUp && w.trouble == replacedNode:
			return "a second volume is requested"
		case w.second && !w.secondKnown && !w.reported:
			return "a second volume is requested without a report"
		}
		return ""
	})
}

// follow takes the first of the named moves that is possible, again and again. It returns what is wrong if that does not
// reach the goal within a bounded number of steps.
func (m *model) follow(i int, names []string, goal func(world) bool) string {
	const bound = 40
	var taken []string
	for !goal(m.worlds[i]) {
		next := -1
		for n := 0; n < len(names) && next < 0; n++ {
			next = slices.IndexFunc(m.edges[i], func(e edge) bool { return e.name == names[n] })
		}
		if next < 0 || len(taken) == bound {
			return fmt.Sprintf("no end after %q", taken)
		}
		taken, i = append(taken, m.edges[i][next].name), m.edges[i][next].world
	}
	return ""
}

// routine are the moves of a process whose requests to the API server succeed. There is no crash and no administrator.
var routine = []string{
	"a process starts", "the next action", "the other PersistentVolume is removed", "the record is cleared", "minutes pass", "the claim is synced",
	"the wait for the record ends", "the operation is withdrawn", "the call is prepared", "the node is unset", "the node is not unset",
	"the driver answers OK", "the call times out", "the PersistentVolume is saved", "the name is taken", "DeleteVolume succeeds",
	"a policy rejects the PersistentVolume",
}

// Once the cause is repaired, a living claim gets its PersistentVolume, without a restart and without a day's wait. Refused
// Leases need no repair.
func TestModelBindsLivingClaims(t *testing.T) {
	repairs := []string{"the class is corrected", "the class returns", "the node is deleted", "the scheduler selects a node"}
	inAllStates(t, func(m *model, i int) string {
		repaired := slices.Concat(repairs, routine)
		switch m.worlds[i].trouble { //nolint:exhaustive // the others need nothing more
		case replacedNode:
			repaired = slices.Concat([]string{"the storage system creates the volume"}, repaired)
		case refusedClass: // The correction doesn't help if the driver has rejected it.
			if op, _ := OperationOf(m.worlds[i].state); op.Plan == returnedPlan {
				repaired = slices.Concat([]string{"the policy is lifted"}, repaired)
			}
		case lostNode: // a driver that hangs is given an hour
			repaired = slices.Concat(repairs, []string{"the backend is unavailable for the lost node"}, routine)
		}
		return m.follow(i, repaired, func(w world) bool { return w.pv || w.gone })
	})
}

// A process that has had the handle of a rejected PersistentVolume doesn't depend on the driver to
// return it again, also if the class is corrected.
func TestModelReturnsToRejectedPV(t *testing.T) {
	strictDriver := slices.Concat([]string{"the volume exists with the earlier class"}, routine)
	inAllStates(t, func(m *model, i int) string {
		start := m.worlds[i]
		op, _ := OperationOf(start.state)
		expires := hasLasted(op.Progress.OrphanedSince, maxRequestAge, epoch)
		if !start.hadHandle || !Outstanding(start.state) || expires {
			return ""
		}

		wrong := m.follow(i, slices.Concat([]string{"the policy is lifted"}, strictDriver),
			func(w world) bool { return w.pv || w.backend == nothing })
		return wrong + m.follow(i, slices.Concat([]string{"the claim is deleted"}, strictDriver),
			func(w world) bool { return w.pv || w.backend == nothing })
	})
}

// An orphaned operation ends, whatever keeps failing.
func TestModelEndsOrphanedOperations(t *testing.T) {
	var courses [][]string
	for _, failing := range [][]string{
		{"a final error"},
		{"a day passes", "the call times out"},
		{"a day passes", "the secret cannot be read"},
		{"a day passes", "the class names another secret"},
		{"a day passes", "the API server fails"},
		{"a day passes", "the PersistentVolume is refused", "DeleteVolume fails"},
	} {
		courses = append(courses, slices.Concat(failing, routine))
	}
	inAllStates(t, func(m *model, i int) (wrong string) {
		for _, course := range courses {
			wrong += m.follow(i, course, func(w world) bool { return !w.gone || !w.recorded() && !Outstanding(w.state) })
		}
		return wrong
	})
}

// The controller feeds only one result back, so no action may follow one that has a result.
func TestOnlyTheLastActionHasAResult(t *testing.T) {
	withResult := names([]Action{RecordOperation{}, PrepareCall{}, CreateVolume{}, SavePV{}, DeleteVolume{}, UnsetNode{}})
	inAllStates(t, func(m *model, i int) string {
		for _, e := range m.edges[i] {
			_, actions := machine.Step(m.worlds[i].state, e.input, epoch)
			for n := range len(actions) - 1 {
				if slices.Contains(withResult, nameOf(actions[n])) {
					return fmt.Sprintf("the actions are %s when %s", names(actions), e.name)
				}
			}
		}
		return ""
	})
}
