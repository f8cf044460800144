package duel

import (
	"regexp"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
)

// file is a file in a volume.
type file struct{ handle, name string }

// written is what a file must hold.
type written struct {
	text string
	by   types.UID // the claim that needs it
	// retained is set if the file must outlast that claim.
	retained bool
}

// useVolumes writes the files of each claim that is newly bound.
func (s *stage) useVolumes() {
	for name, claim := range s.living {
		pv := s.seen.boundPV(claim)
		if pv == nil || s.writers[claim.UID] {
			continue
		}
		s.writers[claim.UID] = true
		handle, own := pv.Spec.CSI.VolumeHandle, string(claim.UID)
		s.checkUnshared(name, pv)
		s.note("claim %s writes to %s", name, handle)
		// The file that is named after the UID is nobody else's. The other one has a name that each copy of the source
		// has too, so that a late copy overwrites it.
		common := name
		if name == sourceClaim {
			common = firstClaim
		}
		for _, f := range []file{{handle, own}, {handle, common}} {
			if err := s.Driver.WriteFile(handle, f.name, own); err != nil {
				s.t.Fatalf("DATA LOST: claim %s is bound, and its volume is gone: %v", name, err)
			}
			s.data[f] = written{text: own, by: claim.UID, retained: s.retain && f.name == own}
		}
	}
}

// checkUnshared fails the test if the new volume of the claim is another one's. That claims share a directory is no
// surprise to those who have asked for it, and each has its own handle.
func (s *stage) checkUnshared(name string, pv *corev1.PersistentVolume) {
	handle := pv.Spec.CSI.VolumeHandle
	if other := s.usedBy[handle]; other != "" {
		s.t.Fatalf("SHARED: claim %s has volume %s, to which the claim of %s has written", name, handle, other)
	}
	s.usedBy[handle] = pv.Name
}

// checkData fails the test if a file that somebody needs is gone or changed.
func (s *stage) checkData() {
	read := map[string]map[string]string{}
	for f, w := range s.data {
		if read[f.handle] == nil {
			files, err := s.Driver.Files(f.handle)
			if err != nil {
				s.t.Fatalf("DATA LOST: volume %s: %v", f.handle, err)
			}
			read[f.handle] = files
		}
		if got := read[f.handle][f.name]; got != w.text {
			s.t.Fatalf("DATA LOST: file %s of volume %s holds %q, want %q", f.name, f.handle, got, w.text)
		}
	}
}

// reprieve is the promise of an event that a volume is not deleted before a time.
type reprieve struct {
	handle string
	until  time.Time
}

var promisedTime = regexp.MustCompile(`(?:deleted at|kept until) (\d{4}-\d\d-\d\dT[\d:]{8}Z)`)

// noteReprieves collects what the events of the PersistentVolumes promise.
func (s *stage) noteReprieves() {
	for uid, handle := range s.seen.handlesOf(s.Driver.Name()) {
		for _, event := range s.seen.eventsOf(uid) {
			found := promisedTime.FindStringSubmatch(event.Message)
			if found == nil {
				continue
			}
			until, err := time.Parse(time.RFC3339, found[1])
			s.check(err)
			if r := (reprieve{handle, until}); s.reprieves[r].IsZero() {
				s.reprieves[r] = time.Now()
				s.note("volume %s is not to be deleted before %s", handle, until.Local().Format(time.TimeOnly))
			}
		}
	}
}

// checkReprieves fails the test if a volume or its directory is deleted before the time that an event has given.
func (s *stage) checkReprieves() {
	s.noteReprieves()
	for _, call := range s.Driver.Calls("DeleteVolume") {
		if !s.delaysEnded.IsZero() && call.Begin.After(s.delaysEnded) {
			return
		}
		for r, seen := range s.reprieves {
			// An earlier call for another handle may have deleted the directory before this volume was made in it.
			erases := !s.backend.habits.DeleteKeepsDirectory
			hitsDirectory := erases && memdriver.Place(call.Key) == memdriver.Place(r.handle) && call.Begin.After(seen)
			if (call.Key == r.handle || hitsDirectory) && call.Begin.Before(r.until) {
				s.t.Fatalf("DELETED EARLY: %s at %s; volume %s was promised until %s", call, call.Begin, r.handle, r.until)
			}
		}
	}
}

// notReprieved lists the volume while no event has promised to keep it.
func (s *stage) notReprieved(handle string) []string {
	for r := range s.reprieves {
		if r.handle == handle {
			return nil
		}
	}
	return []string{"no event gives the time at which volume " + handle + " is deleted"}
}
