package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// noteFirstWarnings notes how long the claims of the crowd waited for their first Warning, to the
// second. A claim that has none counts as waiting until now.
func (s *stage) noteFirstWarnings(ctx context.Context, crowd *tenant, began time.Time) error {
	warnings, err := s.cluster.Client().CoreV1().Events(crowd.namespace).List(ctx, metav1.ListOptions{FieldSelector: "reason=ProvisioningFailed"})
	if err != nil {
		return fmt.Errorf("list the Warnings: %w", err)
	}

	first := map[string]time.Duration{}
	for _, event := range warnings.Items {
		// The timestamps in the event tell when the call failed, and not when a user could see that.
		waited := max(0, event.CreationTimestamp.Sub(began))
		if earlier, found := first[event.InvolvedObject.Name]; !found || waited < earlier {
			first[event.InvolvedObject.Name] = waited
		}
	}
	waits := slices.Collect(maps.Values(first))
	for len(waits) < crowd.claims {
		waits = append(waits, time.Since(began))
	}

	s.note("outage: median time to the first Warning, s", quantile(waits, 0.5).Seconds())
	s.note("outage: claims without a Warning", float64(crowd.claims-len(first)))
	return nil
}

// eventsQuiet is how long a program must write no event to count as finished. It may have dropped some.
const eventsQuiet = 5 * time.Second

// awaitEvents waits until the program has stopped creating events, so that its CPU time includes them.
func (s *stage) awaitEvents(ctx context.Context) error {
	created := func() float64 { return float64(s.proxy.snapshot()[operation{"create", "events"}].Requests) }
	for {
		before := created()
		if err := sleep(ctx, eventsQuiet); err != nil {
			return err
		}
		if created() == before {
			s.note("events written", before)
			return nil
		}
	}
}
