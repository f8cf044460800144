package sweep

import (
	"strings"
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// In these stories, the caches permit a deletion, and only a read from the API server shows why the
// files must stay. A case of the sweep has one fault, so none fails such a read beside a frozen watch.
func TestFailedReadBesideAStaleCacheErasesNothing(t *testing.T) {
	strike := func(f fault) step { return always(func(w *world) { f.strike(w.sidecar()) }) }
	attachTwin := func(w *world) bool {
		return w.create(fixture.Attachment("twin", driverName, pvcs.get(w, "twin").Spec.VolumeName, firstPod))
	}
	detach := func(name string) step { return func(w *world) bool { return attachments.remove(w, name) } }

	// The attachments hold the volumes until the reason is hidden. The twin is the one that calls the driver.
	alone := func(hide step) story {
		return story{given: []step{create, attach, remove, hide}, steps: []step{attachments.removeAll}}
	}
	withTwin := func(parameters map[string]string, hide step) story {
		return story{
			parameters: parameters,
			given:      []step{create, createTwin, attach, attachTwin, remove, removeTwin, hide},
			steps:      []step{detach("attachment"), detach("twin")},
		}
	}
	// The watch of the standby is frozen when it takes over.
	afterTakeover := func(freeze fault, reason step) story {
		freezeStandby := always(func(w *world) { freeze.strike(w.processes[1]) })
		return story{
			given: []step{startStandby, create, refuseDeletion, remove, freezeStandby, reason},
			steps: []step{strike(faults["failover"]), heal, wait(time.Minute)},
		}
	}
	hiddenRetain := both(strike(pvs.freeze()), retain)
	hiddenPVC := both(strike(pvcs.freeze()), askForPV(mainPVC))

	for name, s := range map[string]story{
		"Retain":            alone(hiddenRetain),
		"PVC":               alone(hiddenPVC),
		"Delay":             alone(both(strike(classes.freeze()), setDelay(patience))),
		"RetainOfDirectory": withTwin(oneDirectory, hiddenRetain),
		"RetainOfHandle":    withTwin(oneHandle, hiddenRetain),
		"PVCOfDirectory":    withTwin(oneDirectory, hiddenPVC),
		"PVCOfHandle":       withTwin(oneHandle, hiddenPVC),
		"NewTwin":           afterTakeover(pvs.freeze(), importVolume),
		"NewAttachment":     afterTakeover(attachments.freeze(), attach),
		"Successor": {
			parameters: directoryOfPVC,
			given:      []step{create, attach, remove, strike(pvs.freeze()), importAs(mainPVC)},
			steps:      []step{attachments.removeAll},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s.failureLasts = true
			isRead := func(point string) bool {
				return strings.HasPrefix(point, "before-get-") || strings.HasPrefix(point, "before-list-")
			}
			atPoints(t, s, isRead, []string{"fail"}, func(w *world) {
				if len(w.storage) == 0 {
					t.Errorf("%s: the files are erased", w.result.Case)
				}
			})
		})
	}
}
