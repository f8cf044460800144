package operations

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
)

var (
	errQuota  = apierrors.NewForbidden(leases, slot0, errors.New("exceeded quota: q"))
	errRights = apierrors.NewForbidden(leases, slot0, errors.New(`user "u" cannot create resource "leases" in API group "coordination.k8s.io"`))
	errPolicy = apierrors.NewInvalid(coordinationv1.SchemeGroupVersion.WithKind("Lease").GroupKind(), slot0, nil)
)

// A refusal delays no claim. Other failures delay the first by five seconds. Recording resumes by itself.
func TestFailOpen(t *testing.T) {
	for name, tc := range map[string]struct {
		err   error
		verbs string
		wait  time.Duration
	}{
		"no rights":          {errRights, "list get create update", 0},
		"no right to create": {errRights, "create", 0},
		"a quota":            {errQuota, "create", 0},
		"a policy":           {errPolicy, "create update", 0},
		"no namespace":       {apierrors.NewNotFound(corev1.Resource("namespaces"), "n"), "create", 0},
		"too large":          {apierrors.NewRequestEntityTooLargeError("limit"), "create update", 0},
		"no API server":      {errAway, "list get create update", recordWait},
		"401":                {apierrors.NewUnauthorized("the token has expired"), "create update", recordWait},
		"429":                {apierrors.NewTooManyRequests("later", 1), "create update", recordWait},
		"500":                {apierrors.NewInternalError(errors.New("webhook")), "create update", recordWait},
	} {
		inBubble(t, name, func(t *testing.T, a *api) {
			a.failVerbs(tc.err, strings.Fields(tc.verbs)...)
			p := start(t, a, "me", nil)
			var waited time.Duration
			for i := range 300 {
				got, took := p.record(fmt.Sprint(i))
				if waited += took; got.State != Unprotected || !errors.Is(got.Err, tc.err) {
					t.Fatalf("claim %d: %+v, want Unprotected with the cause", i, got)
				}
				p.finish(types.UID(fmt.Sprint(i)))
				if mayWait := tc.wait > 0 && i < int(maxWait/time.Second); !p.mayDelete(types.UID(fmt.Sprint(i))) && !mayWait {
					t.Fatalf("the deletion for claim %d waits", i)
				}
				pass(time.Second)
			}
			if n := a.counts(); waited != tc.wait || n["list"]+n["create"]+n["update"] > 25 || !p.IsReady() {
				t.Errorf("waited %s, want %s; ready %t; requests in five minutes: %v", waited, tc.wait, p.IsReady(), n)
			}
			if p.metric("operation_leases_enabled") != 0 || p.metric("operations_unprotected_total") != 300 {
				t.Error("the metrics do not show the outage")
			}
			a.setFail(nil)
			pass(retryMax)
			if name == "no rights" { // An idle process searches rarely then; see denied_test.go.
				pass(pausedInterval - retryMax)
			}
			if p.metric("operation_leases_enabled") != 1 {
				t.Error("the gauge still shows the outage")
			}
			p.begin("later")
		})
	}
}

func TestShortRefusalAfterOutage(t *testing.T) {
	inBubble(t, "ends soon", func(t *testing.T, a *api) {
		a.failVerbs(errAway, "list")
		p := start(t, a, "me", nil)
		pass(time.Minute)
		a.failVerbs(errRights, "list", "get")
		for a.counts(); a.counts()["list"] == 0; {
			pass(retryStart)
		}
		a.setFail(nil)
		pass(retryStart)
		p.begin("a")
	})
}

func TestRequestsThatHang(t *testing.T) {
	inBubble(t, "are waited for once", func(t *testing.T, a *api) {
		p := start(t, a, "me", nil)
		p.begin("saved")
		a.setLatency(time.Hour)
		for i, want := range []time.Duration{recordWait, 0, 0} {
			if got, took := p.record(fmt.Sprint(i)); got.State != Unprotected || took != want {
				t.Errorf("claim %d: %+v after %s, want Unprotected after %s", i, got, took, want)
			}
			pass(time.Minute)
		}
	})
}

func TestQuota(t *testing.T) {
	inBubble(t, "free Leases are used, then deleted", func(t *testing.T, a *api) {
		p := start(t, a, "me", nil)
		p.begin("a")
		a.failVerbs(errQuota, "create")
		if got, _ := p.record("b"); got.State != Unprotected {
			t.Errorf("%+v, want Unprotected", got)
		}
		p.finish("a")
		if got := p.Rewrite(t.Context(), operation("b")); got.State != Recorded {
			t.Errorf("the retry: %+v, want Recorded", got)
		}
		p.finish("b")
		pass(2 * clearAfter)
		a.wantContent(t, map[string]string{})
	})
}

func TestFreeLeasesStay(t *testing.T) {
	for _, verb := range []string{"delete", "list"} {
		inBubble(t, "without the right to "+verb, func(t *testing.T, a *api) {
			a.failVerbs(errRights, verb)
			p := start(t, a, "me", nil)
			p.begin("a")
			p.finish("a")
			pass(time.Hour)
			a.wantContent(t, map[string]string{slot0: ""})
			if n := a.counts()["delete"]; n > 6 || p.metric("operation_leases_enabled") != 1 {
				t.Errorf("%d attempts in an hour, or recording counts as failed", n)
			}
		})
	}
}

func TestLimitOfLeases(t *testing.T) {
	inBubble(t, "one namespace", func(t *testing.T, a *api) {
		p := start(t, a, "me", nil)
		for i := range maxLeases {
			p.begin(fmt.Sprint(i))
		}
		if got, took := p.record("more"); got.State != Unprotected || !errors.Is(got.Err, errLimit) || took != 0 {
			t.Errorf("%+v after %s, want Unprotected at once", got, took)
		}
		p.finish("0")
		p.begin("next")
	})
}

// A deletion gives up waiting for a record that cannot be cleared. Retain never does.
func TestRecordThatCannotBeCleared(t *testing.T) {
	for err, wait := range map[error]time.Duration{errPolicy: 0, errAway: maxWait} {
		inBubble(t, err.Error(), func(t *testing.T, a *api) {
			p := start(t, a, "me", nil)
			p.begin("a")
			a.failVerbs(err, "update")
			p.finish("a")
			start := time.Now()
			for !p.mayDelete("a") {
				for synctest.Wait(); len(p.changed()) == 0 && time.Since(start) < time.Hour; {
					pass(retryStart)
				}
			}
			if took := time.Since(start); took != wait {
				t.Errorf("the deletion has waited %s, want %s", took, wait)
			}
			pass(time.Hour)
			if got := p.ClearForRetention("pvc-a"); !errors.Is(got, err) {
				t.Errorf("Retain: %v, want the cause", got)
			}
			a.setFail(nil)
			if pass(retryMax); p.ClearForRetention("pvc-a") != nil {
				t.Error("Retain fails after the record is cleared")
			}
		})
	}
}

func TestReadOnlyNeverWaits(t *testing.T) {
	inBubble(t, "for the search", func(t *testing.T, a *api) {
		a.latency = time.Hour
		p := start(t, a, "me", func(c *Config) { c.ReadOnly = true })
		if got, took := p.record("a"); got != (Status{State: Unprotected}) || took != 0 || !p.mayDelete("b") {
			t.Errorf("%+v after %s, or a deletion waits", got, took)
		}
	})
}
