package capacity

import (
	"testing"

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

// TestMain makes the times of retries exact. The tests of package loop cover the jitter.
func TestMain(m *testing.M) {
	loop.DisableJitter()
	m.Run()
}
