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
		"not located":                   {search{began: now}, first, false, time.Second, first},
		"not located for long":          {search{began: now.Add(-time.Hour)}, first, true, 30 * time.Second, first},
		"everywhere":                    {search{located: now}, second, false, 0, second},
		"here":                          {search{located: now, place: here}, second, false, 0, Order{Of: 1}},
		"elsewhere":                     {search{located: now.Add(-time.Second), place: elsewhere}, first, false, 59 * time.Second, first},
		"elsewhere for a minute":        {search{located: now.Add(-time.Minute), place: elsewhere}, first, false, 0, first},
		"given back":                    {search{located: now, place: elsewhere}, first, true, 0, Order{Place: 1, Of: 4}},
		"given back, the order unknown": {search{located: now, place: elsewhere}, Order{}, true, 0, Order{}},
	} {
		if wait, order := tc.search.turn(now, tc.usual, tc.givenBack); wait != tc.wait || order != tc.order {
			t.Errorf("%s: %s, %+v, want %s, %+v", name, wait, order, tc.wait, tc.order)
		}
	}
}
