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
			return strings.HasPrefix(v.Name, "static-") && w.delay == 0 && w.sidecar().frozen[string(pvs)] != nil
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
