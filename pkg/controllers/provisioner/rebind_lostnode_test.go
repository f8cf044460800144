package provisioner

import (
	"testing"
	"time"
)

func TestEarlierVolumeOfALostNodeIsNotCalledIntact(t *testing.T) {
	nodes := &zones{}
	inWorld(t, nodes.use, func(_ *testing.T, w *world) {
		w.put(delayedClass().Obj())
		w.leave("old")
		w.moveOldTo("retired")
		w.put(returning().For(driverName).Obj())
		w.pass(time.Second)

		nodes.gone.Store(true)
		w.bindDataTo("pvc-uid-of-data")
		w.wantTold(1, "EarlierVolumeKept", "local to node retired", "may be gone")
		w.wantTold(0, "still has the data")
	})
}
