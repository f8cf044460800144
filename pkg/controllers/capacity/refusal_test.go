package capacity

import (
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/client-go/tools/record"
)

// The class has two segments, and each is asked about once a minute.
func TestRefusalGivesOneWarning(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		err  error
		want int
	}{
		"a wrong parameter": {status.Error(codes.InvalidArgument, "no such pool"), 1},
		"not implemented":   {status.Error(codes.Unimplemented, "no such pool"), 1},
		"a busy driver":     {status.Error(codes.Aborted, "later"), 0},
		"no answer":         {errors.New("broken pipe"), 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T, s *stage) {
				recorder := record.NewFakeRecorder(1000)
				wantEvents := func(after time.Duration, want int) {
					t.Helper()
					time.Sleep(after)
					if got := len(recorder.Events); got != want {
						t.Errorf("%d events, want %d", got, want)
					}
					for range len(recorder.Events) {
						if event := <-recorder.Events; !strings.HasPrefix(event, "Warning CapacityUnknown") || !strings.HasSuffix(event, "no such pool") {
							t.Errorf("the event lacks the driver's words: %s", event)
						}
					}
				}
				s.cfg.Recorder = recorder
				s.driver.set(failing(tc.err))
				s.run()
				wantEvents(warnAgainAfter-time.Minute, tc.want)
				wantEvents(5*time.Minute, tc.want) // before the first one expires
				s.driver.set(always(9))
				wantEvents(time.Hour, 0)
			})
		})
	}
}
