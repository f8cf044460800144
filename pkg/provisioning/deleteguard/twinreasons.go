package deleteguard

import "fmt"

// twinReason is why a twin keeps the judged volume from being deleted now.
type twinReason int

const (
	// twinStays means that the twin has the data, and there is nothing more specific to say.
	twinStays twinReason = iota
	twinRetains
	twinTakesOver
	twinIsBeingCreated
	twinIsDelayed
	// twinIsHeld means that one of the twin's own guards holds up its deletion.
	twinIsHeld
	twinGoesFirst
	twinKeepsLess
	twinOnlyUses
)

// twinEndings complete the sentence that sharedData begins.
var twinEndings = map[twinReason]string{
	twinStays:     " and is not deleted before that one is",
	twinRetains:   ", whose reclaim policy is Retain",
	twinTakesOver: ", and is deleted with the last one that has it",
	twinIsDelayed: ", which waits for its delete delay",
	twinGoesFirst: ", and is deleted when that one is gone",
	twinKeepsLess: ", whose onDelete keeps less of it, so this volume waits until that one is gone",
	twinOnlyUses:  ", which only uses it or belongs to another provisioner, so no volume will delete it",
}

// twinCause puts the reason into words for users.
func (f *PVFacts) twinCause(twin *Twin, reason twinReason) error {
	if reason == twinIsBeingCreated {
		return fmt.Errorf("the deletion waits while the volume of PVC %s is being created in the same directory, %q",
			twin.Claim, f.Volume.Directory)
	}
	if reason == twinIsHeld {
		return fmt.Errorf("%s, which is held: %w", f.sharedData(twin), twin.ownVerdict.Cause)
	}
	return fmt.Errorf("%s%s", f.sharedData(twin), twinEndings[reason])
}

// sharedData says what the judged volume and the twin have in common.
func (f *PVFacts) sharedData(twin *Twin) string {
	kind := f.overlapWith(twin)
	if kind == inside {
		return fmt.Sprintf("the volume is referenced by the path %q of PersistentVolume %s", twin.Directory, twin.Name)
	}
	if kind == sameDirectory {
		return fmt.Sprintf("directory %q is also used by PersistentVolume %s", f.Volume.Directory, twin.Name)
	}
	if kind == sameHandle {
		return fmt.Sprintf("volume %q is also the volume of PersistentVolume %s", f.Volume.Handle, twin.Name)
	}
	return fmt.Sprintf("volume %q in directory %q may have the data of PersistentVolume %s",
		f.Volume.Handle, f.Volume.Directory, twin.Name)
}
