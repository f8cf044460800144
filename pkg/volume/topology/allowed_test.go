package topology

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
)

func TestExpand(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		allowed []string
		want    []string
	}{
		"one value":                        {[]string{"zone=z1"}, []string{"zone=z1"}},
		"every choice of values":           {[]string{"zone=z1|z2,rack=rA|rB"}, []string{"rack=rA,zone=z1", "rack=rA,zone=z2", "rack=rB,zone=z1", "rack=rB,zone=z2"}},
		"entries overlap":                  {[]string{"zone=z1|z2", "zone=z2|z3"}, []string{"zone=z1", "zone=z2", "zone=z3"}},
		"an implied term stays":            {[]string{"zone=z1", "zone=z1,rack=rA"}, []string{"zone=z1", "rack=rA,zone=z1"}},
		"an entry without expressions":     {[]string{""}, nil},
		"beside one with":                  {[]string{"", "zone=z1"}, []string{"zone=z1"}},
		"no values take what came before":  {[]string{"zone=a,rack="}, nil},
		"no values leave what comes after": {[]string{"zone=,rack=r"}, []string{"rack=r"}},
		"a key twice":                      {[]string{"zone=a,zone=b"}, []string{"zone=a,zone=b"}},
		"a value twice":                    {[]string{"zone=a|a"}, []string{"zone=a"}},
		"nothing":                          {nil, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got, err := expand(allow(tc.allowed...))
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tc.want, stringsOf(got)); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
			if isEmptyTopology(allow(tc.allowed...)) != (len(got) == 0) {
				t.Error("isEmptyTopology disagrees")
			}
		})
	}
	twice, err := expand(allow("zone=a,zone=b"))
	if err != nil || twice[0].CSI().GetSegments()["zone"] != "b" {
		t.Errorf("a key twice keeps its last value on the wire: %v, %v", twice, err)
	}
}

// A class that expands to too many terms is an error, but satisfies works with it.
func TestExpandRefusesTooManyTerms(t *testing.T) {
	t.Parallel()
	var values []string
	for i := range 100 {
		values = append(values, fmt.Sprintf("v%d", i))
	}
	var expressions []string
	for i := range 20 {
		expressions = append(expressions, fmt.Sprintf("k%02d=%s", i, strings.Join(values, "|")))
	}
	huge := allow(strings.Join(expressions, ","))
	if _, err := expand(huge); err == nil {
		t.Error("10^40 terms were accepted")
	}
	if _, err := Require(Request{ClaimName: "c", AllowedTopologies: huge}, NodeFacts{}); err == nil || !strings.Contains(err.Error(), "allowedTopologies") {
		t.Errorf("error %v, want one that names allowedTopologies", err)
	}
	node := map[string]string{}
	for i := range 20 {
		node[fmt.Sprintf("k%02d", i)] = "v99"
	}
	if got, err := Require(Request{SelectedNode: "n", Strict: true, AllowedTopologies: huge}, NodeFacts{Node: SegmentOf(node)}); err != nil || len(got.GetRequisite()) != 1 {
		t.Errorf("strict: %v, %v", got, err)
	}
	var many []string
	for i := range 300 {
		many = append(many, fmt.Sprintf("a%03d=%s", i, strings.Join(values, "|")))
	}
	if _, err := expand(allow(many...)); err == nil {
		t.Error("30,000 terms of many entries were accepted")
	}
}

// Random entries, also invalid ones: satisfies returns the same as a search in the expanded terms, and expand the same as the model.
func TestAllowedAgreesWithModel(t *testing.T) {
	t.Parallel()
	rnd := rand.New(rand.NewPCG(6, 28))
	hits := 0
	for range 8_000 {
		var allowed []corev1.TopologySelectorTerm
		regular := true
		for range rnd.IntN(4) {
			var term corev1.TopologySelectorTerm
			seen := map[string]bool{}
			for range rnd.IntN(4) {
				e := corev1.TopologySelectorLabelRequirement{Key: pick(rnd, testKeys)}
				for range rnd.IntN(4) {
					e.Values = append(e.Values, pick(rnd, testValues))
				}
				regular = regular && len(e.Values) > 0 && !seen[e.Key]
				seen[e.Key] = true
				term.MatchLabelExpressions = append(term.MatchLabelExpressions, e)
			}
			allowed = append(allowed, term)
		}
		expanded, err := expand(allowed)
		if err != nil {
			t.Fatal(err)
		}
		if regular {
			var want []string
			for _, m := range naiveExpand(allowed) {
				want = append(want, SegmentOf(m).String())
			}
			if diff := cmp.Diff(want, stringsOf(expanded)); diff != "" {
				t.Fatalf("%v (-want +got):\n%s", allowed, diff)
			}
		}
		node := map[string]string{}
		for _, key := range testKeys {
			if rnd.IntN(5) > 0 {
				node[key] = pick(rnd, testValues)
			}
		}
		s := SegmentOf(node)
		want := slices.ContainsFunc(expanded, func(a Segment) bool { return a.In(s) })
		if got := satisfies(s, allowed); got != want {
			t.Fatalf("satisfies({%s}, %s) = %v, want %v", s, describe(allowed), got, want)
		}
		if want {
			hits++
		}
	}
	if hits < 500 {
		t.Errorf("only %d nodes were allowed", hits)
	}
}

// keepAll returns topologies that allow the segment's last pair.
func keepAll(s Segment) []corev1.TopologySelectorTerm {
	var e corev1.TopologySelectorLabelRequirement
	for key, value := range s.All() {
		e = corev1.TopologySelectorLabelRequirement{Key: key, Values: []string{value}}
	}
	return []corev1.TopologySelectorTerm{{MatchLabelExpressions: []corev1.TopologySelectorLabelRequirement{e}}}
}

// expand returns its error before it allocates the terms. The test counts allocations and so is not parallel.
func TestExpandCountsFirst(t *testing.T) { //nolint:paralleltest // see above
	var zones, racks, entries []string
	for i := range 141 {
		zones, racks = append(zones, fmt.Sprintf("z%d", i)), append(racks, fmt.Sprintf("r%d", i))
	}
	for i := range 60 {
		entries = append(entries, fmt.Sprintf("zone=%s|e%d,rack=%s", strings.Join(zones[1:], "|"), i, strings.Join(racks, "|")))
	}
	allowed := allow(entries...)
	if segments, err := expand(allowed[:1]); err != nil || len(segments) != 141*141 {
		t.Errorf("one entry: %d segments, %v, want %d", len(segments), err, 141*141)
	}
	if _, err := expand(allowed); err == nil || !strings.Contains(err.Error(), "more than 20000 terms") {
		t.Errorf("60 entries: error %v", err)
	}
	if allocs := testing.AllocsPerRun(3, func() { _, _ = expand(allowed) }); allocs > 20 {
		t.Errorf("%.0f allocations to refuse it", allocs)
	}
	// At the bound, and one above it.
	for extra, wantErr := range map[int]bool{119: false, 120: true} {
		var values []string
		for i := range extra {
			values = append(values, fmt.Sprint(i))
		}
		if _, err := expand(append(allowed[:1:1], allow("host="+strings.Join(values, "|"))...)); (err != nil) != wantErr {
			t.Errorf("%d terms: error %v, want one: %v", 141*141+extra, err, wantErr)
		}
	}
}

// zones allows n zones, of this prefix.
func zones(prefix string, n int) []corev1.TopologySelectorTerm {
	var values []string
	for i := range n {
		values = append(values, fmt.Sprintf("%s%05d", prefix, i))
	}
	return allow("zone=" + strings.Join(values, "|"))
}

// first returns the address of the first requisite term for a claim without a selected node.
func first(tb testing.TB, e *Expansions, allowed []corev1.TopologySelectorTerm) **csi.Topology {
	tb.Helper()
	got, err := Require(Request{ClaimName: "c", AllowedTopologies: allowed}, NodeFacts{Expansions: e})
	if err != nil {
		tb.Fatal(err)
	}
	return &got.GetRequisite()[0]
}

// Claims of one class share the terms of its allowedTopologies, also if the class was read again.
func TestExpandedTermsAreShared(t *testing.T) {
	t.Parallel()
	var e Expansions
	want := first(t, &e, zones("a", 3))
	if first(t, &e, zones("a", 3)) != want {
		t.Error("the same class was expanded twice")
	}
	for name, other := range map[string][]corev1.TopologySelectorTerm{
		"another value": zones("b", 3), "one value more": zones("a", 4),
		"another key": allow("rack=a00000|a00001|a00002"), "an entry more": append(zones("a", 3), zones("b", 1)...),
	} {
		if first(t, &e, other) == want {
			t.Errorf("%s: got the terms of another class", name)
		}
	}
	if first(t, &e, zones("a", 3)) != want {
		t.Error("another class replaced it")
	}
	if _, err := Require(Request{ClaimName: "c", AllowedTopologies: zones("a", maxTerms+1)}, NodeFacts{Expansions: &e}); err == nil {
		t.Error("too many terms are no error")
	}
}

// The test counts allocations and so is not parallel.
func TestSharedTermsAllocateLittle(t *testing.T) { //nolint:paralleltest // see above
	var e Expansions
	allowed := zones("a", 10_000)
	first(t, &e, allowed)
	if allocs := testing.AllocsPerRun(3, func() { first(t, &e, allowed) }); allocs > 10 {
		t.Errorf("%.0f allocations for another claim of a class with 10,000 terms", allocs)
	}
}

// The size of the cache is bounded, and the most recently used terms stay.
func TestExpansionsEvict(t *testing.T) {
	t.Parallel()
	var e Expansions
	kept := zones("kept", 3)
	want := first(t, &e, kept)
	for i := range 3 * maxRecent {
		first(t, &e, zones(fmt.Sprint(i), 2))
		if first(t, &e, kept) != want {
			t.Fatal("the list in use was forgotten")
		}
	}
	if len(e.results) != maxRecent {
		t.Errorf("%d lists remembered, want %d", len(e.results), maxRecent)
	}
	for i := range 3 {
		first(t, &e, zones(fmt.Sprint("long", i), maxTerms-2))
		total := 0
		for _, known := range e.results {
			total += known.value.Len()
		}
		if total > maxTerms || len(e.results) != 1 {
			t.Errorf("%d lists with %d terms remembered, want the latest alone", len(e.results), total)
		}
	}
}

func TestExpandConcurrently(t *testing.T) {
	t.Parallel()
	var e Expansions
	var running sync.WaitGroup
	for i := range 8 {
		running.Go(func() {
			for j := range 50 {
				n := 1 + (i+j)%20
				if got, err := e.terms(zones("z", n)); err != nil || got.Len() != n {
					t.Errorf("%d terms, %v, want %d", got.Len(), err, n)
				}
			}
		})
	}
	running.Wait()
}
