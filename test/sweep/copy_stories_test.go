package sweep

import (
	"strconv"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const (
	copyPVC      = "copy"
	snapshotName = "backup"
)

// The source is a snapshot in the stories that have one, and otherwise the first PVC.
var (
	copySource = copyAs(copyPVC)
	copyAgain  = copyAs("second")
	deleteCopy = deletePVC(copyPVC)
)

var copyStories = map[string]story{
	"copy-clone": {
		given: []step{create, slowCreation},
		steps: []step{copySource, deleteSource},
	},
	"copy-two-clones": {
		given: []step{create, slowCreation, copySource},
		steps: []step{copyAgain, deleteSource},
	},
	"copy-chain": {
		given: []step{create, slowCreation, copySource},
		steps: []step{both(clonePVC(copyPVC, "second"), deleteSource), wait(pause), deleteCopy},
	},
	"copy-timeout": {
		given: []step{create, hangingCreation, copySource},
		steps: []step{deleteSource, heal, wait(lag)},
	},
	"copy-on-nodes": {
		onNodes: true,
		given:   []step{schedulePVC, slowCreation, copySource},
		steps:   []step{deleteSource},
	},
	// The clone outlasts the random delay after which another node releases its source.
	"copy-on-nodes-timeout": {
		onNodes: true,
		given:   []step{schedulePVC, hangingCreation, copySource},
		steps:   []step{deleteSource, heal, wait(lag)},
	},
	"copy-restore": {
		given: []step{createSnapshot, slowCreation},
		steps: []step{copySource},
	},
	"copy-two-restores": {
		given: []step{createSnapshot, slowCreation, copySource},
		steps: []step{copyAgain, deleteSource},
	},
	"copy-restore-again": {
		given: []step{createSnapshot, copySource, slowCreation, copyAgain},
		steps: []step{deleteSource},
	},
	"copy-restore-timeout": {
		given: []step{createSnapshot, hangingCreation, copySource},
		steps: []step{deleteSource, heal, wait(lag)},
	},
}

var copyActions = map[string]step{
	none:              nothing,
	"delete-source":   deleteSource,
	"recreate-source": recreate(deleteSource, createSource),
	"delete-copy":     deleteCopy,
	"recreate-copy":   recreate(deleteCopy, copySource),
	"another-copy":    copyAs("another"),
	"delete-all":      deleteEverything,
}

func (w *world) copiesSnapshot() bool { return len(contents.all(w)) > 0 }

func createSource(w *world) bool {
	switch {
	case w.copiesSnapshot():
		return createSnapshot(w)
	case w.story.onNodes:
		return schedulePVC(w)
	}
	return create(w)
}

func deleteSource(w *world) bool { return snapshots.removeAll(w) || remove(w) }

func deleteEverything(w *world) bool {
	hadSnapshot := snapshots.removeAll(w)
	return pvcs.removeAll(w) || hadSnapshot
}

func copyAs(name string) step {
	return func(w *world) bool {
		if w.copiesSnapshot() {
			return restoreSnapshot(name)(w)
		}
		return clonePVC(mainPVC, name)(w)
	}
}

func clonePVC(source, name string) step {
	return func(w *world) bool {
		clone := fixture.BareClaim(name).FromClaim(source)
		if w.story.onNodes {
			clone.SelectedNode(firstPod)
		}
		return w.submit(clone)
	}
}

// createSnapshot uses one ID as the snapshot's UID, its handle and the name of its content.
func createSnapshot(w *world) bool {
	id := "snapshot-" + strconv.Itoa(len(contents.all(w)))
	snapshot := fixture.Snapshot(snapshotName).UID(id).Ready(id, "1Gi").Obj()
	return w.create(snapshot) && w.create(fixture.Content(id).Driver(driverName).For(snapshot).Handle(id).Obj())
}

func restoreSnapshot(name string) step {
	return func(w *world) bool { return w.submit(fixture.BareClaim(name).FromSnapshot(snapshotName)) }
}
