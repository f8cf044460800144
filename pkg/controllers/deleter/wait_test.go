package deleter

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/runtime"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestOnlyAWaitThatNeedsARepairIsRepeated(t *testing.T) {
	t.Parallel()
	for word, tc := range map[string]struct {
		obstacle   runtime.Object
		wantEvents int
	}{
		"VolumeAttachment": {fixture.Attachment("stale", driverName, "pv", "node"), 5},
		"soon":             {delayingClass("soon"), 5},
		"Delete delay":     {delayingClass("24h"), 1},
		"static":           {fixture.PV("static").Driver(driverName).Handle("disk").Obj(), 1},
	} {
		t.Run(word, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.add(tc.obstacle, released("pv").Handle("disk").Class("c").Obj())
				w.start()
				w.pass(2*time.Hour + time.Minute)
				w.wantEvents(tc.wantEvents, word)
			})
		})
	}
}
