package sweep

import (
	"time"

	corev1 "k8s.io/api/core/v1"
)

type story struct {
	family *family
	// parameters, delay, rebinds, retains and hasSecret describe the class.
	parameters map[string]string
	delay      time.Duration
	rebinds    bool
	retains    bool
	hasSecret  bool
	// older is the place of a volume that has files before the story.
	older string
	// onNodes runs two instances of a node deployment.
	onNodes bool
	// capacityTime is how long the driver takes to tell a node whether a PVC fits.
	capacityTime time.Duration
	// topologyOptional sets the flag of that name.
	topologyOptional bool
	// failureLasts makes the request that the fault "fail" has struck fail each time that it is repeated.
	failureLasts bool
	// flags are additional arguments of the sidecar.
	flags string
	// given leads to the start of the story, and has no points.
	given []step
	steps []step
}

func nfs(directory string) map[string]string {
	return map[string]string{"server": "filer", "share": "/export", "subDir": directory}
}

var (
	oneDirectory   = nfs("shared")
	directoryOfPVC = nfs("${pvc.metadata.name}")
	oneHandle      = map[string]string{"diskName": "shared"}
	onePath        = map[string]string{"path": "/buckets/shared"}
	handleOfPVC    = map[string]string{"usePvcName": "true"}
	accessPoint    = map[string]string{"reuseAccessPoint": "true"}
)

var (
	create     = createPVC(mainPVC)
	remove     = deletePVC(mainPVC)
	createTwin = createPVC("twin")
	removeTwin = deletePVC("twin")
	retain     = setPolicy(corev1.PersistentVolumeReclaimRetain)
	reclaim    = setPolicy(corev1.PersistentVolumeReclaimDelete)

	kill      = always(func(w *world) { w.sidecar().restart() })
	terminate = always(func(w *world) { w.sidecar().terminate() })

	// A slow call spans two further steps, and one that hangs outlasts the sidecar's timeout.
	slowCreation    = always(func(w *world) { w.createTime = 5 * time.Second })
	slowDeletion    = always(func(w *world) { w.deleteTime = 5 * time.Second })
	hangingCreation = always(func(w *world) { w.createTime = 12 * time.Second })
	hangingDeletion = always(func(w *world) { w.deleteTime = 15 * time.Second })
	quickDeletion   = always(func(w *world) { w.deleteTime = healthy.deleteTime })
	abortRepeats    = always(func(w *world) { w.abortsRepeats = true })
	refuseDeletion  = always(func(w *world) { w.refusesDeletion = true })
	rejectPVs       = always(func(w *world) { w.rejectsPVs = errWebhook })
	invalidatePVs   = always(func(w *world) { w.rejectsPVs = errPolicy })
	shrinkVolumes   = always(func(w *world) { w.tooSmall = true })
	heal            = always(func(w *world) { w.troubles = healthy })
)

var volumeStories = map[string]story{
	"create": {
		steps: []step{create},
	},
	"create-after-timeout": {
		given: []step{hangingCreation},
		steps: []step{create, heal, wait(lag)},
	},
	"delete": {
		given: []step{create},
		steps: []step{remove},
	},
	"delete-pv-first": {
		given: []step{create, startPod},
		steps: []step{deletePV, remove, pods.removeAll},
	},
	"delete-retried": {
		given: []step{create, refuseDeletion},
		steps: []step{remove, heal},
	},
	"attached": {
		given: []step{create, attach},
		steps: []step{remove, attachments.removeAll},
	},
	"reserved-by-hand": {
		given: []step{create, attach, remove},
		steps: []step{setClaimRef(claimRef("heir", "")), attachments.removeAll},
	},
	"saved-pvc-returns": {
		given: []step{create, attach, remove},
		steps: []step{askForPV(mainPVC), attachments.removeAll},
	},
	"other-driver": {
		given: []step{create},
		steps: []step{releaseForeignPV},
	},
	"retaining-class": {
		retains: true,
		given:   []step{create},
		steps:   []step{remove},
	},
	"retain-to-delete": {
		given: []step{create, retain, remove},
		steps: []step{reclaim},
	},
	"retain-to-delete-and-remove": {
		given: []step{create, retain, remove},
		steps: []step{both(reclaim, deletePV)},
	},
	"retain-to-delete-in-delay": {
		delay: delay,
		given: []step{create, remove},
		steps: []step{retain, reclaim},
	},
	"static-twin": {
		given: []step{create, importVolume},
		steps: []step{remove},
	},
	"directory-in-turn": {
		parameters: oneDirectory,
		given:      []step{create, createTwin},
		steps:      []step{remove, removeTwin},
	},
	"directory-together": {
		parameters: oneDirectory,
		given:      []step{create, createTwin},
		steps:      []step{both(removeTwin, remove)},
	},
	"handle-in-turn": {
		parameters: oneHandle,
		given:      []step{create, createTwin},
		steps:      []step{remove, removeTwin},
	},
	"handle-together": {
		parameters: oneHandle,
		given:      []step{create, createTwin},
		steps:      []step{both(removeTwin, remove)},
	},
	"reapply-directory": {
		parameters: directoryOfPVC,
		given:      []step{create, slowDeletion},
		steps:      []step{remove, create},
	},
	"reapply-handle": {
		parameters: handleOfPVC,
		given:      []step{create, slowDeletion},
		steps:      []step{remove, create},
	},
	"reapply-during-hang": {
		parameters: directoryOfPVC,
		given:      []step{create, hangingDeletion, abortRepeats},
		steps:      []step{remove, both(quickDeletion, create), wait(lag)},
	},
	"handle-during-deletion": {
		parameters: oneHandle,
		given:      []step{create, slowCreation},
		steps:      []step{createTwin, remove},
	},
	"delay": {
		delay: delay,
		given: []step{create},
		steps: []step{remove, wait(delay)},
	},
	"delay-on-nodes": {
		onNodes: true,
		delay:   delay,
		given:   []step{create, wait(pause)},
		steps:   []step{remove},
	},
	"delay-pv-deleted": {
		delay: delay,
		given: []step{create, remove},
		steps: []step{deletePV},
	},
	"delay-after-failure": {
		delay: delay,
		given: []step{create, refuseDeletion, remove, wait(delay - pause)},
		steps: []step{both(setDelay(2*delay), heal), wait(delay)},
	},
	"delay-directory": {
		parameters: oneDirectory,
		delay:      delay,
		given:      []step{create, createTwin},
		steps:      []step{remove, removeTwin, wait(delay)},
	},
	"delay-mounted-by-hand": {
		parameters: directoryOfPVC,
		delay:      delay,
		given:      []step{create, remove},
		steps:      []step{mountByHand, wait(delay)},
	},
	"mounted-by-hand": {
		parameters: directoryOfPVC,
		given:      []step{create, mountByHand},
		steps:      []step{remove},
	},
	"rebind": {
		delay:   delay,
		rebinds: true,
		given:   []step{create},
		steps:   []step{remove, create},
	},
	"rebind-too-late": {
		delay:   delay,
		rebinds: true,
		given:   []step{create, slowDeletion},
		steps:   []step{remove, wait(delay - pause), create},
	},
	"clone": {
		given: []step{create, slowCreation},
		steps: []step{clonePVC(mainPVC, "clone"), remove},
	},
	"restore": {
		steps: []step{both(createSnapshot, restoreSnapshot(mainPVC)), remove},
	},
	"orphan": {
		given: []step{hangingCreation},
		steps: []step{create, remove, heal, wait(lag)},
	},
	"orphan-killed": {
		given: []step{slowCreation},
		steps: []step{create, both(kill, remove)},
	},
	"resumed": {
		given: []step{slowCreation},
		steps: []step{create, kill},
	},
	"graceful-stop": {
		given: []step{slowCreation},
		steps: []step{create, both(terminate, remove)},
	},
	"rejected-pv": {
		given: []step{rejectPVs},
		steps: []step{create, remove},
	},
	"too-small": {
		given: []step{shrinkVolumes},
		steps: []step{create, heal},
	},
	"older-directory": {
		parameters: oneDirectory,
		older:      "shared",
		given:      []step{slowCreation},
		steps:      []step{create, remove},
	},
	"older-directory-outage": {
		parameters: directoryOfPVC,
		older:      mainPVC,
		given:      []step{hangingCreation},
		steps:      []step{create, heal, wait(lag)},
	},
	"older-disk": {
		parameters: oneHandle,
		older:      "shared",
		given:      []step{hangingCreation},
		steps:      []step{create, heal, wait(lag)},
	},
	"older-path": {
		parameters: onePath,
		older:      "/buckets/shared",
		given:      []step{slowCreation},
		steps:      []step{create, remove},
	},
	"older-too-small": {
		parameters: handleOfPVC,
		older:      mainPVC,
		given:      []step{shrinkVolumes},
		steps:      []step{create, remove},
	},
	"older-invalid-pv": {
		parameters: onePath,
		older:      "/buckets/shared",
		given:      []step{invalidatePVs, create, wait(lag)},
		steps:      []step{remove},
	},
	"older-access-point": {
		parameters: accessPoint,
		older:      accessPointOf(mainPVC),
		given:      []step{rejectPVs, create, wait(lag)},
		steps:      []step{remove},
	},
	"nodes": {
		onNodes: true,
		steps:   []step{create, wait(pause), remove},
	},
	"undelete": {
		delay: delay,
		given: []step{create, remove},
		steps: []step{undelete(), create},
	},
	"undelete-as-claim": {
		delay: delay,
		given: []step{create, remove},
		steps: []step{undelete("--as-claim=rescued")},
	},
	"undelete-restart": {
		delay: delay,
		given: []step{create, remove, create},
		steps: []step{undelete("--restart")},
	},
	"undelete-terminating": {
		given: []step{create, startPod, remove, deletePV},
		steps: []step{undelete("--reserve-now"), pods.removeAll, create},
	},
}
