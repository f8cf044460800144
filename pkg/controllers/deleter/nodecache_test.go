package deleter

import (
	"fmt"
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// The cache of a node can lack a Bound PVC, although that names a local PV.
func TestCrowdOnANodeReadsTheClaimsThatTheCacheLacks(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = func(s *kit.Setup) { s.Node = &kit.Node{Name: "here"} }
		for i := range deleteguard.Crowd + 1 {
			w.add(inBucket(fmt.Sprint("pv-", i)).Obj())
		}
		w.add(fixture.Secret("default", "keys", nil))
		w.fillAndFreeze()
		w.add(fixture.Claim("pv-0").UID("restored").Bound("pv-0").Obj())
		w.start()
		w.pass(time.Second)
		w.wantCalls(0)
		w.wantEvents(deleteguard.Crowd, "is also the volume of PersistentVolume pv-0")
	})
}
