package sweep

import (
	corev1 "k8s.io/api/core/v1"
)

// volumeActions are what a user may do at any point. They concern the story's first PVC and first PV.
var volumeActions = map[string]step{
	none:               nothing,
	"retain":           setPolicy(corev1.PersistentVolumeReclaimRetain),
	"clear-claimref":   setClaimRef(nil),
	"repoint-claimref": both(setClaimRef(claimRef("heir", "")), askForPV("heir")),
	"import":           importVolume,
	"ask-by-name":      askForPV("asker"),
	"attach":           attach,
	"delete-pvc":       deletePVC(mainPVC),
	"recreate-pvc":     recreate(remove, create),
	"bind-by-hand":     bindByHand,
	"another-pvc":      createPVC("another"),
	"delete-pv":        deletePV,
	"delete-class":     classes.removeAll,
	"recreate-class":   both(classes.removeAll, createClass),
	"lengthen-delay":   setDelay(3 * delay),
	"remove-delay":     setDelay(0),
	"expire-delay":     expireDelay,
	"undelete":         undeleteMeanwhile,
	"stop-pod":         pods.removeAll,
	"roll-back":        rollBack,
	"run-both":         startRival,
}
