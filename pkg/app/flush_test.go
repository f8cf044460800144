package app

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
)

// An event that needs a second attempt is still written after an orderly stop, but not after a failure.
func TestEventsAreFlushedAfterAnOrderlyStop(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		cause error
		want  int
	}{
		"a signal":                   {process.ErrSignal, 1},
		"an embedder's cancellation": {nil, 1},
		"a failure":                  {election.ErrLeaseLost, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				client, back, written := fake.NewSimpleClientset(), time.Now().Add(time.Second), 0
				client.PrependReactor("create", "events", func(clienttesting.Action) (bool, runtime.Object, error) {
					if time.Now().Before(back) {
						return true, nil, errors.New("connection refused")
					}
					written++
					return false, nil, nil
				})

				ctx, cancel := context.WithCancelCause(t.Context())
				group, ctx := process.NewGroup(ctx)
				writer := events.NewWriter(ctx, client)
				group.Go(ctx, "events", func(ctx context.Context) error { return writeEvents(ctx, writer) })
				writer.Recorder("us").Event(&corev1.PersistentVolume{Name: "pv"}, corev1.EventTypeWarning, "Last", "words")
				cancel(tc.cause)
				_ = group.Wait()
				if written != tc.want {
					t.Errorf("%d events were written, want %d", written, tc.want)
				}
			})
		})
	}
}
