package nodedeployment

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/protobuf/types/known/wrapperspb"
	"k8s.io/apimachinery/pkg/types"
)

func TestDelay(t *testing.T) {
	t.Parallel()
	const almostOne = 1 - 1e-9
	for name, tc := range map[string]struct {
		base, limit time.Duration
		tries       int
		random      float64
		want        time.Duration
	}{
		"first, at most":                  {20 * time.Second, time.Minute, 0, 0, 20 * time.Second},
		"first, in the middle":            {20 * time.Second, time.Minute, 0, 0.5, 10 * time.Second},
		"second, at most":                 {20 * time.Second, time.Minute, 1, 0, 40 * time.Second},
		"second, in the middle":           {20 * time.Second, time.Minute, 1, 0.5, 30 * time.Second},
		"third, at most":                  {20 * time.Second, time.Minute, 2, 0, time.Minute},
		"fourth":                          {20 * time.Second, time.Minute, 3, 0.25, 55 * time.Second},
		"very late":                       {20 * time.Second, time.Minute, math.MaxInt32, 0, time.Minute},
		"no limit to speak of":            {20 * time.Second, math.MaxInt64, 80, 0, math.MaxInt64},
		"max below base, at most":         {time.Minute, 20 * time.Second, 5, 0, 20 * time.Second},
		"max below base, two thirds zero": {time.Minute, 20 * time.Second, 5, 0.34, 0},
		"no base":                         {0, time.Minute, 5, 0.5, 0},
		"no max":                          {20 * time.Second, 0, 5, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got := delay(tc.base, tc.limit, tc.tries, tc.random); got != tc.want {
				t.Errorf("Delay = %s, want %s", got, tc.want)
			}
		})
	}
	for tries, floor := range []time.Duration{0, 20 * time.Second, 40 * time.Second, 40 * time.Second} {
		if got := delay(20*time.Second, time.Minute, tries, almostOne); got <= floor || got > floor+time.Second {
			t.Errorf("try %d: least delay %s, want just above %s", tries, got, floor)
		}
	}
}

func TestContention(t *testing.T) {
	t.Parallel()
	random := 0.0
	contention, err := NewContention(ContentionConfig{Base: 20 * time.Second, Max: time.Minute, Random: func() float64 { return random }})
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	check := func(what string, got, want time.Duration) {
		t.Helper()
		if got != want {
			t.Errorf("%s: wait %s, want %s", what, got, want)
		}
	}
	check("first", contention.Wait("a", now, Order{}), 20*time.Second)
	random = 0.5
	check("asked again, it is not drawn again", contention.Wait("a", now.Add(5*time.Second), Order{}), 15*time.Second)
	check("another claim has its own wait", contention.Wait("b", now, Order{}), 10*time.Second)
	now = now.Add(20 * time.Second)
	check("its time has come", contention.Wait("a", now, Order{}), 0)
	check("and still is, a minute later", contention.Wait("a", now.Add(time.Minute), Order{}), 0)
	check("after a conflict", contention.Backoff("a", now), 30*time.Second)
	check("after another", contention.Backoff("a", now), 50*time.Second)
	check("after a third it is no longer", contention.Backoff("a", now), 50*time.Second)
	check("and it is what Wait says", contention.Wait("a", now.Add(time.Second), Order{}), 49*time.Second)
	contention.Forget("a")
	check("forgotten, it starts from the beginning", contention.Wait("a", now, Order{}), 10*time.Second)
	check("Backoff is a first wait for a claim that is not contended for", contention.Backoff("c", now), 10*time.Second)
	for _, uid := range []types.UID{"a", "b", "c"} {
		contention.Forget(uid)
	}
	if len(contention.attempts) != 0 {
		t.Errorf("%d claims are left, want none", len(contention.attempts))
	}
}

func TestNewContentionChecksItsConfig(t *testing.T) {
	t.Parallel()
	random := func() float64 { return 0 }
	for name, cfg := range map[string]ContentionConfig{
		"no source of random numbers": {Base: 1, Max: 1},
		"base below zero":             {Base: -1, Max: 1, Random: random},
		"max below zero":              {Base: 1, Max: -1, Random: random},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if _, err := NewContention(cfg); err == nil {
				t.Error("no error")
			}
		})
	}
}

func TestCapacityTopologies(t *testing.T) {
	t.Parallel()
	here, there, coarse := place("zone", "a", "host", "h1"), place("zone", "b", "host", "h2"), place("zone", "a")
	for name, tc := range map[string]struct {
		requirement *csi.TopologyRequirement
		local       *csi.Topology
		want        []*csi.Topology
	}{
		"no requirement is one question without topology": {nil, here, []*csi.Topology{nil}},
		"strict":                           {&csi.TopologyRequirement{Requisite: []*csi.Topology{here}}, here, []*csi.Topology{here}},
		"only what holds here":             {&csi.TopologyRequirement{Requisite: []*csi.Topology{coarse, here, there}}, here, []*csi.Topology{coarse, here}},
		"all of it, when here is unknown":  {&csi.TopologyRequirement{Requisite: []*csi.Topology{here, there}}, nil, []*csi.Topology{here, there}},
		"nothing holds here":               {&csi.TopologyRequirement{Requisite: []*csi.Topology{there}}, here, nil},
		"finer than what is known of here": {&csi.TopologyRequirement{Requisite: []*csi.Topology{here}}, coarse, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got := capacityTopologies(tc.requirement, tc.local)
			if len(got) != len(tc.want) {
				t.Fatalf("%d topologies, want %d", len(got), len(tc.want))
			}
			for i := range got {
				if got[i] != tc.want[i] {
					t.Errorf("topology %d is %v, want %v", i, got[i], tc.want[i])
				}
			}
		})
	}
}

func place(pairs ...string) *csi.Topology {
	t := &csi.Topology{Segments: map[string]string{}}
	for i := 0; i < len(pairs); i += 2 {
		t.Segments[pairs[i]] = pairs[i+1]
	}
	return t
}

func TestHasCapacity(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		request int64
		answer  *csi.GetCapacityResponse
		want    bool
	}{
		"more than enough":            {10, &csi.GetCapacityResponse{AvailableCapacity: 11}, true},
		"just enough":                 {10, &csi.GetCapacityResponse{AvailableCapacity: 10}, true},
		"too little":                  {10, &csi.GetCapacityResponse{AvailableCapacity: 9}, false},
		"no answer":                   {10, nil, false},
		"nothing is asked for":        {0, &csi.GetCapacityResponse{}, true},
		"nothing is asked for at all": {0, nil, true},
		"one volume may be as large":  {10, &csi.GetCapacityResponse{AvailableCapacity: 90, MaximumVolumeSize: wrapperspb.Int64(10)}, true},
		"no volume may be as large":   {10, &csi.GetCapacityResponse{AvailableCapacity: 90, MaximumVolumeSize: wrapperspb.Int64(9)}, false},
		"no volume may have any size": {10, &csi.GetCapacityResponse{AvailableCapacity: 90, MaximumVolumeSize: wrapperspb.Int64(0)}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got := hasCapacity(tc.request, tc.answer); got != tc.want {
				t.Errorf("HasCapacity = %v, want %v", got, tc.want)
			}
		})
	}
}

func TestTopologyWarning(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		topology  *csi.Topology
		supported bool
		want      string
	}{
		"with segments":             {place("zone", "a"), true, ""},
		"topology is not supported": {place("zone", "a"), false, "not supported"},
		"no topology":               {nil, true, "no accessible topology"},
		"no segments":               {place(), true, "without segments"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got := TopologyWarning(tc.topology, tc.supported)
			if (tc.want == "") != (got == "") || !strings.Contains(got, tc.want) {
				t.Errorf("warning %q, want one with %q", got, tc.want)
			}
		})
	}
}

// contenders has the Contention of each node, in their order for the claim "c".
type contenders struct {
	nodes []*Contention
	now   time.Time
}

func newContenders(t *testing.T, size int, base time.Duration) *contenders {
	t.Helper()
	f, random := &contenders{now: time.Unix(0, 0)}, rand.New(rand.NewPCG(1, 2))
	for range size {
		node, err := NewContention(ContentionConfig{Base: base, Max: time.Minute, Random: random.Float64})
		if err != nil {
			t.Fatal(err)
		}
		f.nodes = append(f.nodes, node)
	}
	return f
}

// round lets the node with the shortest wait take the claim and give it back, and returns its place.
func (f *contenders) round(ordered bool) int {
	var waits []time.Duration
	for place, node := range f.nodes {
		var order Order
		if ordered {
			order = Order{Place: place, Of: len(f.nodes)}
		}
		waits = append(waits, node.Wait("c", f.now, order))
		node.Forget("c") // a node is selected
	}
	winner := slices.Index(waits, slices.Min(waits))
	f.now = f.now.Add(waits[winner])
	f.nodes[winner].gaveBack("c", f.now, time.Second, 5*time.Minute)
	return winner
}

// Full nodes do not pass a claim between them while another node has not had it.
func TestNodeThatGaveBackGoesLast(t *testing.T) {
	t.Parallel()
	for _, base := range []time.Duration{0, 20 * time.Second, time.Hour} {
		for _, ordered := range []bool{true, false} {
			f, had := newContenders(t, 20, base), map[int]bool{}
			for range f.nodes {
				had[f.round(ordered)] = true
			}
			if len(had) != len(f.nodes) {
				t.Errorf("base %s, ordered %v: only %d nodes had the claim in 20 rounds", base, ordered, len(had))
			}
		}
	}
}

// If all nodes are full, each keeps trying, about once in the longest backoff.
func TestFullNodesTakeTurnsWithBackoff(t *testing.T) {
	t.Parallel()
	f := newContenders(t, 3, 20*time.Second)
	for range 50 {
		f.round(true)
	}
	turns := make([]int, len(f.nodes))
	for end := f.now.Add(time.Hour); f.now.Before(end); {
		turns[f.round(true)]++
	}
	if slices.Min(turns) < 10 || slices.Max(turns) > 13 {
		t.Errorf("turns of the nodes in an hour: %v, want about 12 each", turns)
	}
}

func TestOldRefusalsAreDropped(t *testing.T) {
	t.Parallel()
	f := newContenders(t, 1, time.Second)
	f.round(true)
	node := f.nodes[0]
	node.gaveBack("other", f.now.Add(2*refusalMemory), time.Second, time.Minute)
	if _, kept := node.refusals["c"]; kept {
		t.Error("the node still remembers the claim")
	}
}
