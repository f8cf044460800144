package sweep

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

type result struct {
	Case testCase
	// Points is set only for an undisturbed story.
	Points                        []string
	Reached, Applied, Unavoidable bool
	// FaultMattered is set if the fault has had its effect.
	FaultMattered bool
	Violations    []violation
}

type summary struct {
	points, played, unreached, inapplicable, unavoidable, failed int
	// excepted counts cases by exception, and failures lists them by rule and story.
	excepted map[string]int
	failures map[string][]string
	// byFamily counts the cases that were played, and mattered those in which each fault had its effect.
	byFamily, mattered map[string]int
}

func newSummary() *summary {
	return &summary{
		excepted: map[string]int{},
		failures: map[string][]string{},
		byFamily: map[string]int{},
		mattered: map[string]int{},
	}
}

// play adds the results of the cases, and returns them.
func (s *summary) play(ctx context.Context, title string, cases []testCase) (results []result) {
	start := time.Now()
	playAll(ctx, cases, func(r result) {
		s.add(r)
		results = append(results, r)
		if len(results)%1000 == 0 {
			fmt.Printf("%s: %d of %d after %s, %d failed\n", title, len(results), len(cases), time.Since(start).Round(time.Second), s.failed)
		}
	})
	return results
}

func (s *summary) add(r result) {
	s.points += len(r.Points)
	switch {
	case r.Applied || r.Case.Point == none:
		s.played++
		s.byFamily[stories[r.Case.Story].family.name]++
	case r.Reached:
		s.inapplicable++
	default:
		s.unreached++
	}
	if r.FaultMattered {
		s.mattered[r.Case.Fault]++
	}
	if r.Unavoidable {
		s.unavoidable++
	}

	for _, e := range exceptions {
		if slices.ContainsFunc(r.Violations, func(v violation) bool { return v.Exception == e.name }) {
			s.excepted[e.name]++
		}
	}
	if i := slices.IndexFunc(r.Violations, func(v violation) bool { return v.Exception == "" }); i >= 0 {
		s.failed++
		fmt.Printf("Failed: %s: %s\n", r.Case, r.Violations[i].Rule) // The summary may be half an hour away.
		group := fmt.Sprintf("%s, in %s", r.Violations[i].Rule, r.Case.Story)
		s.failures[group] = append(s.failures[group], r.Case.String()+": "+r.Violations[i].Detail)
	}
}

func (s *summary) logCounts(t *testing.T) {
	t.Helper()
	t.Logf("%d stories, %d points, %d cases played, %d failed", len(stories), s.points, s.played, s.failed)
	for _, f := range families {
		t.Logf("Family %s: %d stories, %d cases", f.name, len(f.stories), s.byFamily[f.name])
	}
	t.Logf("Not played: %d whose point wasn't reached, %d whose action didn't apply", s.unreached, s.inapplicable)
	t.Logf("Cases in which each fault had an effect: %v", s.mattered)
	t.Logf("Unavoidable losses: %d", s.unavoidable)
	for _, e := range exceptions {
		t.Logf("Exception in %d cases: %s (%s)", s.excepted[e.name], e.name, e.manual)
	}
}

// expectNothingIdle is for the full sweep, in which every exception and every fault must play a part.
func (s *summary) expectNothingIdle(t *testing.T) {
	t.Helper()
	for _, e := range exceptions {
		if s.excepted[e.name] == 0 {
			t.Errorf("No case needs the exception %q", e.name)
		}
	}
	for name := range faults {
		if name != none && s.mattered[name] == 0 {
			t.Errorf("The fault %q has changed nothing in any case", name)
		}
	}
}

func (s *summary) expectNoFailures(t *testing.T) {
	t.Helper()
	const examples = 8
	for _, group := range slices.Sorted(maps.Keys(s.failures)) {
		cases := s.failures[group]
		t.Errorf("%s: %d cases\n%s", group, len(cases), strings.Join(cases[:min(examples, len(cases))], "\n"))
	}
	if s.failed > 0 {
		t.Log("For the trace of a case, run: make test-sweep CASE=<name>")
	}
}
