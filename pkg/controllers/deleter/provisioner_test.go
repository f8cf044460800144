package deleter

import (
	"testing"
	"time"
)

// The Creations of an embedding program may lack the methods of Operations.
func TestPlainCreationsHoldAVolumeUntilItsOperationEnds(t *testing.T) {
	inWorld(t, func(w *world) {
		w.creations = struct{ Creations }{w}
		w.recorded.Store(true)
		w.add(released("pv").Obj())
		w.start()
		w.wantPV("pv", true)
		w.recorded.Store(false)
		w.operationChanged("claim-pv")
		w.pass(time.Second)
		w.wantCalls(1)
		w.wantPV("pv", false)
	})
}
