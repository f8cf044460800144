package cluster

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// dated returns a response from a server whose clock is behind the local one by skew.
func dated(code int, skew time.Duration) *http.Response {
	return &http.Response{StatusCode: code, Header: http.Header{"Date": {time.Now().Add(-skew).UTC().Format(http.TimeFormat)}}}
}

func TestSkew(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		undated := &http.Response{StatusCode: http.StatusOK}
		for name, tc := range map[string]struct {
			responses []*http.Response
			want      time.Duration
		}{
			"no header":             {[]*http.Response{undated}, 0},
			"ahead":                 {[]*http.Response{dated(201, time.Hour)}, time.Hour},
			"behind":                {[]*http.Response{dated(200, -time.Hour)}, 0},
			"within the tolerance":  {[]*http.Response{dated(200, 5*time.Second)}, 0},
			"beyond the tolerance":  {[]*http.Response{dated(200, 6*time.Second)}, 6 * time.Second},
			"corrected":             {[]*http.Response{dated(200, time.Hour), dated(200, 0)}, 0},
			"responses of a proxy":  {[]*http.Response{dated(200, time.Hour), dated(302, 0), dated(403, 0), dated(503, 0)}, time.Hour},
			"a header goes missing": {[]*http.Response{dated(200, time.Hour), undated}, time.Hour},
		} {
			var clock ServerClock
			for _, response := range tc.responses {
				clock.Observe(response)
			}
			if got := clock.Skew(time.Now().Add(time.Minute)); got != tc.want {
				t.Errorf("%s: the skew is %s, want %s", name, got, tc.want)
			}
		}
	})
}

// afterJump returns what time.Now would return after the wall clock was set forward. Package time cannot change the wall
// clock reading alone, so this copies the first field of time.Time, which holds it.
func afterJump(t *testing.T, jump time.Duration) time.Time {
	t.Helper()
	now := time.Now()
	jumped, later := now, now.Add(jump)
	*(*uint64)(unsafe.Pointer(&jumped)) = *(*uint64)(unsafe.Pointer(&later))
	if jumped.Sub(now) != 0 || jumped.Round(0).Sub(now) != jump {
		t.Fatal("the layout of time.Time has changed")
	}
	return jumped
}

func TestJumpIsNoticedBeforeTheNextResponse(t *testing.T) {
	t.Parallel()
	const jump = 96 * time.Hour
	seen := time.Now()
	pv := &corev1.PersistentVolume{Status: corev1.PersistentVolumeStatus{LastPhaseTransitionTime: &metav1.Time{Time: seen.Round(0)}}}
	var clock ServerClock
	clock.Observe(dated(http.StatusOK, 0))
	if got := clock.Postponement(pv, seen, afterJump(t, jump)); got.Round(time.Hour) != jump {
		t.Errorf("the postponement is %s, want %s", got, jump)
	}
}
