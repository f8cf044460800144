package chaos

import (
	"context"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/test/util/csiproxy"
)

// callRecorder is a proxy between one sidecar and the driver. It records the calls that change volumes, because the driver
// cannot tell its callers apart.
type callRecorder struct {
	socket string

	mu    sync.Mutex
	calls []recordedCall // guarded by mu
}

// recordedCall is one call.
type recordedCall struct {
	method  string
	request string // encoded
	at      time.Time
}

// newCallRecorder starts a proxy for the driver's socket and stops it when the test ends.
func newCallRecorder(t *testing.T, driver string) *callRecorder {
	t.Helper()
	conn, err := csiproxy.Dial(driver)
	if err != nil {
		t.Fatal(err)
	}
	r := &callRecorder{socket: filepath.Join(t.TempDir(), "csi.sock")}
	stop, err := csiproxy.Serve(r.socket, conn, r.forward)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = conn.Close() // This ends the calls that stop waits for.
		stop()
	})
	return r
}

func (r *callRecorder) forward(ctx context.Context, call csiproxy.Call) ([]byte, error) {
	if call.Method == "CreateVolume" || call.Method == "DeleteVolume" {
		r.mu.Lock()
		r.calls = append(r.calls, recordedCall{call.Method, string(call.Request), time.Now()})
		r.mu.Unlock()
	}
	return call.Forward(ctx)
}

// since returns the calls received after that time, in order.
func (r *callRecorder) since(from time.Time) []recordedCall {
	r.mu.Lock()
	defer r.mu.Unlock()
	var late []recordedCall
	for _, call := range r.calls {
		if call.at.After(from) {
			late = append(late, call)
		}
	}
	return late
}
