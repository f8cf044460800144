package process

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/ktesting"
)

func TestRefusedWriteIsLoggedAndNotReady(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		verb string
		err  error
		want string
	}{
		"no namespace":    {"create", apierrors.NewNotFound(schema.GroupResource{Resource: "namespaces"}, "ns"), "--leader-election-namespace"},
		"an invalid name": {"create", apierrors.NewInvalid(schema.GroupKind{Kind: "Lease"}, "Mock", nil), "lower case"},
		"a webhook":       {"create", apierrors.NewBadRequest("denied by policy"), "denied by policy"},
		"a free lease":    {"update", forbidden("update"), "cannot update"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newLeaseServer()
				if tc.verb == "update" {
					s.take("", 1)
				}
				s.deny(tc.err, tc.verb)
				a := newContender(t, s, "a")
				a.client.name = "Mock"
				logger := ktesting.NewLogger(t, ktesting.NewConfig(ktesting.BufferLogs(true)))
				ctx, cancel := context.WithCancel(klog.NewContext(t.Context(), logger))
				go func() { a.done <- a.Run(ctx, a.work) }()
				defer func() { cancel(); <-a.done }() //nolint:errcheck // only waits for the end
				time.Sleep(time.Minute)
				if err := a.Ready(); err == nil || !strings.Contains(err.Error(), tc.want) {
					t.Errorf("Ready = %v, want %q", err, tc.want)
				}
				log := logger.GetSink().(ktesting.Underlier).GetBuffer().String()
				if !strings.Contains(log, "ERROR") || !strings.Contains(log, tc.want) {
					t.Errorf("no error line with %q", tc.want)
				}
				s.deny(nil, tc.verb)
				within(t, time.Minute, "a leads and is ready", func() bool { return a.leads() && a.Ready() == nil })
			})
		})
	}
}
