package events

import (
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/text"
)

func TestFitCutsNoCommand(t *testing.T) {
	t.Parallel()
	const (
		first  = "That erases the data. To do it, run: `kubectl first`"
		second = "For another way, run: `kubectl second --with-a-precondition`"
	)
	for padding := text.MaxEventBytes - 200; padding < text.MaxEventBytes+10; padding++ {
		message := strings.Repeat("x", padding) + ". " + first + ". " + second + ". The API server returned: " + strings.Repeat("y", 20)
		got := fitMessage(message)
		if len(got) > text.MaxEventBytes {
			t.Fatalf("%d bytes: %s", len(got), got)
		}

		for _, advice := range []string{first, second} {
			wouldFit := strings.Index(message, advice)+len(advice) <= text.MaxEventBytes
			isWhole := strings.Contains(got, advice)
			hasBegun := strings.Contains(got, advice[strings.Index(advice, "run: "):][:len("run: `kubectl f")])
			if isWhole != wouldFit || hasBegun != wouldFit || strings.Count(got, "`")%2 != 0 {
				t.Fatalf("with %d bytes before it, want all or nothing of %q in: %s", padding, advice, strings.TrimLeft(got, "x"))
			}
		}
	}
}
