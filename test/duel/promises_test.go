package duel

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
)

// countVolumes fails the test if the driver has made too many volumes for one claim.
func (s *stage) countVolumes() {
	if s.backend.habits.NameLength > 0 {
		return // The driver cannot tell for which claim it has made a volume.
	}
	most := 1
	if s.backend.habits.NamesPerSegment && s.mayReplaceRequest() {
		most = len(s.nodes)
	}
	count := func(name, id string) {
		if id != "" && !slices.Contains(s.made[name], id) {
			s.made[name] = append(s.made[name], id)
		}
		if len(s.made[name]) > most {
			s.skipIfUnprotected()
			s.t.Fatalf("TOO MANY VOLUMES: %v for %s, want at most %d", s.made[name], name, most)
		}
	}
	for _, volume := range s.Driver.Volumes() {
		count(volume.Name, volume.ID)
	}
	for _, call := range s.Driver.Calls("CreateVolume") { // those that were deleted between two looks
		count(call.Key, call.VolumeID())
	}
}

// callsFor returns the calls of CreateVolume for the claim.
func (s *stage) callsFor(claim *corev1.PersistentVolumeClaim) []memdriver.Call {
	return slices.DeleteFunc(s.Driver.Calls("CreateVolume"), func(call memdriver.Call) bool {
		return !strings.HasSuffix(call.Key, string(claim.UID))
	})
}

// notRequested lists the living claims of which the driver has not heard.
func (s *stage) notRequested() (left []string) {
	for name, claim := range s.living {
		if len(s.callsFor(claim)) == 0 {
			left = append(left, "NOT SERVED: no call for claim "+name)
		}
	}
	return left
}

// unserved lists the living claims that have no volume to write to. Users take the way out that an event names.
func (s *stage) unserved() (left []string) {
	const wayOut = "recreate the PVC"
	for _, name := range slices.Sorted(maps.Keys(s.living)) {
		claim := s.living[name]
		if s.seen.boundPV(claim) != nil && s.writers[claim.UID] {
			continue
		}
		left = append(left, "NOT SERVED: claim "+name+" is not bound")
		if s.blockedByEarlierVolume(claim) && s.mayReplaceRequest() && s.seen.warned(claim.UID, wayOut) {
			s.note("claim %s is told to %s", name, wayOut)
			s.renewClaim(name)
		}
		if s.nameTemplate && s.backend.habits.NameLength > 0 && s.seen.warned(claim.UID, "--volume-name-template") {
			s.note("claim %s is told that the name template does not suit the driver", name)
			s.nameTemplate = false
			s.rollOut()
		}
	}
	return left
}

// blockedByEarlierVolume reports whether the driver has refused the last, valid request because it has another volume
// of that name.
func (s *stage) blockedByEarlierVolume(claim *corev1.PersistentVolumeClaim) bool {
	calls := slices.DeleteFunc(s.callsFor(claim), func(call memdriver.Call) bool { return !call.Ended() })
	if len(calls) == 0 {
		return false
	}
	last := calls[len(calls)-1]
	return last.Code == codes.AlreadyExists && last.Create().GetParameters()[tierKey] == s.tier
}

// unfinished lists the operations that the sidecar still has to finish.
func (s *stage) unfinished() (left []string) {
	// An orphaned request that can never succeed may be repeated for hours.
	hopeless := []string{mistyped}
	if s.backend.reach == oneNode {
		for _, n := range s.nodes[:s.gone] {
			hopeless = append(hopeless, fmt.Sprintf(`"selectedNode":%q`, n.name))
		}
	}
	for _, record := range s.seen.records(s.Namespace) {
		if !slices.ContainsFunc(hopeless, func(mark string) bool { return strings.Contains(record, mark) }) {
			left = append(left, "an operation does not end: "+record)
		}
	}
	return left
}

// unsettled lists the operations and deletions that the sidecar and the driver still have to finish.
func (s *stage) unsettled() []string {
	left := s.unfinished()
	for _, pv := range s.seen.pvsOf(s.Driver.Name()) {
		namesake := s.living[pv.Spec.ClaimRef.Name]
		switch {
		case s.retain, namesake != nil && namesake.UID == pv.Spec.ClaimRef.UID:
		case s.waitsForDoubtfulTwin(pv):
		case s.refusesToDeleteAgain(pv.Spec.CSI.VolumeHandle) && s.seen.warned(pv.UID, "does not exist"):
			// The answer of the call that deleted it was lost. No sidecar can get another one from this driver.
		default:
			left = append(left, fmt.Sprintf("PersistentVolume %s is %s, and is not deleted", pv.Name, pv.Status.Phase))
		}
	}
	if s.deletesInBackground() {
		left = append(left, "the driver still deletes a directory")
	}
	return left
}

// waitsForDoubtfulTwin reports whether a Warning says that the volume waits for a living claim that has its directory.
// Only a volume that had a delay may do so.
func (s *stage) waitsForDoubtfulTwin(pv *corev1.PersistentVolume) bool {
	if !s.backend.doubtful || !s.hadDelay {
		return false
	}
	for _, claim := range s.living {
		twin := s.seen.boundPV(claim)
		sameFiles := twin != nil && memdriver.Place(twin.Spec.CSI.VolumeHandle) == memdriver.Place(pv.Spec.CSI.VolumeHandle)
		if sameFiles && s.seen.warned(pv.UID, twin.Name) {
			return true
		}
	}
	return false
}

// checkNotHeld fails the test if a driver whose volumes share nothing has a PersistentVolume with an event about a
// volume with another handle. A deletion that is held for good without an event fails the story as unsettled.
func (s *stage) checkNotHeld() {
	if s.backend.sharesDirectories() {
		return
	}
	for uid, handle := range s.seen.handlesOf(s.Driver.Name()) {
		for _, event := range s.seen.eventsOf(uid) {
			for name, handles := range s.made {
				isAnother := name != event.InvolvedObject.Name && !slices.Contains(handles, handle)
				if isAnother && strings.Contains(event.Message, name) {
					s.t.Fatalf("HELD: PersistentVolume %s shares nothing with %s: %s", event.InvolvedObject.Name, name, event.Message)
				}
			}
		}
	}
}

// outageMessage is the driver's answer to DeleteVolume while the storage system is down.
const outageMessage = "the storage system is down"

// checkDeletedOnce fails the test if the driver was asked to delete a directory that another volume had taken with it.
func (s *stage) checkDeletedOnce() {
	asked := map[string]bool{}
	for _, call := range s.Driver.Calls("DeleteVolume") {
		if s.backend.habits.SecondDeleteFails && call.Code == codes.Internal && !asked[call.Key] {
			s.t.Fatalf("DELETED TWICE: %s", call)
		}
		if call.Message != outageMessage { // A call that the outage has refused has deleted nothing.
			asked[call.Key] = true
		}
	}
}

// refusesToDeleteAgain reports whether the driver has refused to delete the volume because its directory is gone.
func (s *stage) refusesToDeleteAgain(handle string) bool {
	return s.backend.habits.SecondDeleteFails && slices.ContainsFunc(s.Driver.Calls("DeleteVolume"), func(call memdriver.Call) bool {
		return call.Key == handle && call.Code == codes.Internal
	})
}

// deletesInBackground reports whether the driver may still work on a DeleteVolume whose caller has given up.
func (s *stage) deletesInBackground() bool {
	return slices.ContainsFunc(s.Driver.Calls("DeleteVolume"), func(call memdriver.Call) bool {
		return call.Code != codes.OK && time.Since(call.Begin) < s.backend.habits.DeletingTime+tick
	})
}

// unrecorded lists the volumes that the driver was asked for although no Lease ever had them.
func (s *stage) unrecorded() (left []string) {
	for _, call := range s.Driver.Calls("CreateVolume") {
		if !s.seen.everRecorded(s.Namespace, call.Key) {
			left = append(left, "NOT RECORDED: no Lease has had volume "+call.Key)
		}
	}
	slices.Sort(left)
	return slices.Compact(left)
}

// leaked lists the volumes that neither Kubernetes nor the administrator knows of.
func (s *stage) leaked() (left []string) {
	known := map[string]bool{}
	for _, pv := range s.seen.pvsOf(s.Driver.Name()) {
		known[memdriver.Place(pv.Spec.CSI.VolumeHandle)] = true
	}
	for _, call := range s.Driver.Calls("DeleteVolume") {
		if len(call.SecretKeys) == 0 && s.logged("DeleteVolume has succeeded without its secret", call.Key) {
			known[memdriver.Place(call.Key)] = true
		}
	}
	for _, volume := range s.Driver.Volumes() {
		if known[memdriver.Place(volume.ID)] || s.onGoneNode(volume) {
			continue
		}
		if !s.logged("Look for a volume in the storage system", volume.Name) {
			left = append(left, fmt.Sprintf("LEAKED: volume %s (%s) has no PersistentVolume and no report", volume.ID, volume.Name))
		}
	}
	return left
}

// onGoneNode reports whether the volume was a local disk of a node that has left.
func (s *stage) onGoneNode(volume memdriver.Volume) bool {
	return s.backend.reach == oneNode &&
		slices.ContainsFunc(s.nodes[:s.gone], func(n node) bool { return maps.Equal(volume.Segment, s.segmentOf(n)) })
}

// skipIfUnprotected ends the play if a sidecar has warned that it goes on without records, as it does when a loaded API
// server takes seconds for a write. Such a play says nothing about crash safety, so the story is played again.
func (s *stage) skipIfUnprotected() {
	if s.logged("Operations cannot be recorded", "") {
		s.t.Skip("NOT RECORDED: a sidecar went on without Leases")
	}
}

// logged reports whether a sidecar has logged the message with the detail.
func (s *stage) logged(message, detail string) bool {
	for _, process := range s.sidecars {
		// An entry with a value of several lines goes on in lines that begin with white space.
		for entry := range strings.Lines(strings.NewReplacer("\n\t", " ", "\n ", " ").Replace(process.Log())) {
			if strings.Contains(entry, message) && strings.Contains(entry, detail) {
				return true
			}
		}
	}
	return false
}
