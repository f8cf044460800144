package election

import (
	"context"
	"errors"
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
			withServer(t, func(t *testing.T, s *leaseServer) {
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

// A panic of the lease client counts as a failed request.
func TestPanickingLeaseRequestIsRetried(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		s.take("", 15)
		c, f := newFlaky(t, s, "a")
		var each func()
		each = func() {
			f.do(func() { f.beforeUpdate = each })
			panic("a standby's update")
		}
		f.do(func() { f.beforeUpdate = each })
		c.start(t)
		synctest.Sleep(20 * time.Second)
		if got := len(s.asked()); c.leads() || got > 20 {
			t.Errorf("leads: %v after %d requests in 20 s, want none and a pause after each panic", c.leads(), got)
		}
		f.do(func() { f.beforeUpdate = nil })
		synctest.Sleep(15 * time.Second)
		if !c.leads() {
			t.Fatal("it does not lead after the pause")
		}
		f.do(func() { f.beforeUpdate = func() { panic("a leader's update") } })
		synctest.Sleep(time.Minute)
		if !c.leads() || s.holder() != "a" {
			t.Errorf("leads: %v, the holder is %q; want the lease kept", c.leads(), s.holder())
		}
		c.stop(t)
	})
}

// While the lease is forbidden, a standby retries and logs the missing rule every 30 s. It leads soon after the rule is added.
func TestForbiddenIsLoggedAndRetried(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		s.deny(forbidden("get"), "get", "watch", "create", "update")
		a := newContender(t, s, "a")
		logger := ktesting.NewLogger(t, ktesting.NewConfig(ktesting.BufferLogs(true)))
		ctx, cancel := context.WithCancel(klog.NewContext(t.Context(), logger))
		a.cancel = cancel
		go func() { a.done <- a.Run(ctx, a.work) }()
		time.Sleep(2 * time.Minute)
		log := logger.GetSink().(ktesting.Underlier).GetBuffer().String()
		told := strings.Count(log, "Access to the leader Lease is forbidden")
		if told < 3 || told > 5 || !strings.Contains(log, "coordination.k8s.io") {
			t.Errorf("told %d times in 2 minutes, want every 30 s with the rule:\n%s", told, log)
		}
		if a.Healthy() != nil {
			t.Error("a standby is unhealthy")
		}
		s.deny(nil, "get", "watch", "create", "update")
		within(t, 11*time.Second, "a leads", a.leads)
		a.stop(t)
	})
}

// Ready returns an error before the first answer and if the API server has always refused the lease, but not during a later outage.
func TestReady(t *testing.T) {
	t.Parallel()
	away := errors.New("connection refused")
	unauthorized := apierrors.NewUnauthorized("no token")
	for name, tc := range map[string]struct {
		held    bool             // by another replica
		refuse  map[string]error // verb → answer
		later   map[string]error // the same, a minute later
		spread  time.Duration
		wantErr string
	}{
		"it leads":                                   {},
		"another leads":                              {held: true},
		"it may not read the lease":                  {refuse: map[string]error{"get": forbidden("get")}, wantErr: "cannot get"},
		"it has no valid token":                      {refuse: map[string]error{"get": unauthorized}, wantErr: "no token"},
		"it may not make the lease":                  {refuse: map[string]error{"create": forbidden("create")}, wantErr: "cannot create"},
		"the API server is away":                     {refuse: map[string]error{"get": away, "create": away, "update": away}, wantErr: "no response"},
		"only the read is answered":                  {refuse: map[string]error{"create": away}, wantErr: "no response"},
		"only the watch is answered":                 {held: true, refuse: map[string]error{"get": away}, wantErr: "no response"},
		"the first answer is late":                   {held: true, refuse: map[string]error{"get": away}, later: map[string]error{"get": nil}},
		"the API server is away after it answered":   {held: true, refuse: map[string]error{"watch": away}, later: map[string]error{"get": away}},
		"another was first":                          {refuse: map[string]error{"create": apierrors.NewAlreadyExists(schema.GroupResource{}, "x")}},
		"one of many contenders only watches":        {held: true, spread: time.Hour},
		"the API server is away after it refused":    {refuse: map[string]error{"get": forbidden("get")}, later: map[string]error{"get": away}, wantErr: "cannot get"},
		"the right is granted":                       {refuse: map[string]error{"get": forbidden("get")}, later: map[string]error{"get": nil}},
		"a right is taken away while another leads":  {held: true, later: map[string]error{"get": forbidden("get")}},
		"it may not watch the lease, and polls":      {refuse: map[string]error{"watch": forbidden("watch")}},
		"it may not take the lease that another has": {held: true, refuse: map[string]error{"update": forbidden("update")}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withServer(t, func(t *testing.T, s *leaseServer) {
				if tc.held {
					s.take("other", 3600)
				}
				a := newContender(t, s, "a")
				a.cfg.Spread = tc.spread
				if a.Ready() == nil {
					t.Error("it is ready before anything was asked")
				}
				for _, refuse := range []map[string]error{tc.refuse, tc.later} {
					for verb, err := range refuse {
						s.deny(err, verb)
					}
					if a.cancel == nil {
						a.start(t)
					}
					time.Sleep(time.Minute)
				}
				if err := a.Ready(); (err == nil) != (tc.wantErr == "") || err != nil && !strings.Contains(err.Error(), tc.wantErr) {
					t.Errorf("Ready = %v, want %q", err, tc.wantErr)
				}
				a.stop(t)
			})
		})
	}
}
