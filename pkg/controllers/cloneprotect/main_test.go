package cloneprotect

import (
	"testing"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/jitter"
)

// TestMain makes the times of retries exact. The tests of package loop cover the jitter.
func TestMain(m *testing.M) {
	jitter.Disable()
	m.Run()
}
