package nodedeployment

import (
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

func TestTurnForASource(t *testing.T) {
	t.Parallel()
	now := time.Now()
	first, second := Order{Of: 3}, Order{Place: 1, Of: 3}
	here, elsewhere := provisioning.SourcePlace{Where: "here"}, provisioning.SourcePlace{Where: "there", OutOfReach: true}
	for name, tc := range map[string]struct {
		search    search
		usual     Order
		givenBack bool
		wait      time.Duration
		order     Order
	}{
		"not located":                   {search{beganAt: now}, first, false, time.Second, first},
		"not located for long":          {search{beganAt: now.Add(-time.Hour)}, first, true, 30 * time.Second, first},
		"everywhere":                    {search{priorityFrom: now}, second, false, 0, second},
		"here":                          {search{priorityFrom: now, place: here}, second, false, 0, Order{Of: 1}},
		"elsewhere":                     {search{priorityFrom: now.Add(-time.Second), place: elsewhere}, first, false, 59 * time.Second, first},
		"elsewhere for a minute":        {search{priorityFrom: now.Add(-time.Minute), place: elsewhere}, first, false, 0, first},
		"given back":                    {search{priorityFrom: now, place: elsewhere}, first, true, 0, Order{Place: 1, Of: 4}},
		"given back, the order unknown": {search{priorityFrom: now, place: elsewhere}, Order{}, true, 0, Order{}},
	} {
		tc.search.sourceGaveBack = tc.givenBack
		if wait, order := tc.search.turn(now, tc.usual); wait != tc.wait || order != tc.order {
			t.Errorf("%s: %s, %+v, want %s, %+v", name, wait, order, tc.wait, tc.order)
		}
	}
}

// Each round lasts until some node takes the claim, which it later gives back.
func TestSourceNodeComesFirstAgain(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		rounds []time.Duration
		want   time.Duration
	}{
		"nobody has had the claim":                 {nil, SourcePriority},
		"the node of the source has had it":        {[]time.Duration{0}, 0},
		"that node has had it after a restart":     {[]time.Duration{40 * time.Second}, 0},
		"another node has had it":                  {[]time.Duration{SourcePriority}, SourcePriority},
		"one that located the source a bit sooner": {[]time.Duration{SourcePriority - time.Second}, SourcePriority},
		"first that of the source, then another":   {[]time.Duration{0, 10 * time.Second}, SourcePriority},
		"first another, then that of the source":   {[]time.Duration{SourcePriority, 10 * time.Second}, 0},
	} {
		c, err := NewContention(ContentionConfig{Random: func() float64 { return 0 }})
		if err != nil {
			t.Fatal(err)
		}
		now := time.Now()
		locate := func() search {
			s := c.searchOf("claim", now)
			s.priorityFrom, s.place = now, provisioning.SourcePlace{Where: "there", OutOfReach: true}
			c.updateSearch("claim", s)
			return s
		}
		for _, round := range tc.rounds {
			locate()
			now = now.Add(round)
			for range 2 { // each update of the claim tells that it is taken
				c.noteTaken("claim", now)
				c.Forget("claim")
			}
		}
		if wait, _ := locate().turn(now, Order{Of: 3}); wait != tc.want {
			t.Errorf("%s: this node waits for %s, want %s", name, wait, tc.want)
		}
	}
}

// The second try of a node can come before the first of another one, which may have room for the claim.
func TestNoWarningBeforeAllNodesHadATurn(t *testing.T) {
	t.Parallel()
	const base = 20 * time.Second
	for name, tc := range map[string]struct {
		source provisioning.SourcePlace
		want   time.Duration
	}{
		"no source":                {want: base},
		"a source on another node": {provisioning.SourcePlace{Where: "there", OutOfReach: true}, base},
		"a source on this node":    {provisioning.SourcePlace{Where: "here"}, SourcePriority + base},
	} {
		c, err := NewContention(ContentionConfig{Base: base, Max: base, Random: func() float64 { return 0.9 }})
		if err != nil {
			t.Fatal(err)
		}
		now := time.Now()
		c.searches["uid"] = search{place: tc.source}
		c.Wait("uid", now, Order{Of: 3})
		c.Backoff("uid", now)
		early := c.takeWarning("uid", now.Add(tc.want-time.Second))
		inTime := c.takeWarning("uid", now.Add(tc.want))
		if early || !inTime {
			t.Errorf("%s: a warning before %s: %t, and then: %t", name, tc.want, early, inTime)
		}
	}
}
