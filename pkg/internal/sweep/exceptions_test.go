package sweep

import (
	"slices"
	"strings"
)

// exception is a limit that the manual admits. One that matches no case fails the full sweep.
type exception struct {
	name    string
	manual  string
	rules   []rule
	matches func(w *world, c testCase, v *pv) bool
}

var exceptions = []exception{
	{
		name:   "a frozen watch hides a static twin of a volume without a delay",
		manual: "docs/design/deletion.md#limits",
		rules:  []rule{erasedBound, erasedRetained},
		matches: func(w *world, _ testCase, v *pv) bool {
			return strings.HasPrefix(v.Name, "static-") && w.delay == 0 && w.deleter[placeOf(v)].frozen[string(pvs)] != nil
		},
	},
	{
		name:   "a restart forgets a running DeleteVolume whose PV is no longer due",
		manual: "docs/design/deletion.md#limits",
		rules:  []rule{boundToNothing, erasedBound},
		matches: func(w *world, c testCase, v *pv) bool {
			holdsPV := []string{"retain", "clear-claimref", "repoint-claimref", "import", "ask-by-name", "attach", "lengthen-delay", "undelete"}
			deleter := w.deleter[placeOf(v)]
			return deleter != nil && deleter.dead && v.Name != w.mainPV && !w.handBound[v.Name] && slices.Contains(holdsPV, c.Action)
		},
	},
}

func (w *world) exceptionFor(r rule, v *pv) string {
	for _, e := range exceptions {
		if v != nil && slices.Contains(e.rules, r) && e.matches(w, w.result.Case, v) {
			return e.name
		}
	}
	return ""
}
