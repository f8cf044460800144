package deleted

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// result is how far undelete got with one request. Its JSON names are API, and
// docs/reference/undelete.md explains them.
type result struct {
	Namespace string `json:"namespace"`
	Claim     string `json:"claim,omitempty"`
	Volume    string `json:"volume,omitempty"`
	Success   bool   `json:"success"`
	Outcome   string `json:"outcome"`
	// Retained reports that the command has set Retain on a volume of this name.
	Retained bool `json:"retained,omitempty"`
	// Cause is why the command got no further.
	Cause string `json:"cause,omitempty"`
	// Doubt is why the data may be gone.
	Doubt string `json:"doubt,omitempty"`
	// CheckFiles reports that the volume is protected, and that there is neither a doubt nor a proof.
	CheckFiles bool `json:"checkFiles,omitempty"`
	// Next is the advice for this claim, and for those that must restart together with it.
	Next string `json:"next,omitempty"`
	// Candidates are the volumes among which the user must choose.
	Candidates []entry `json:"candidates,omitempty"`
	// Others are the volumes of deleted claims of this name that were not chosen.
	Others []entry `json:"others,omitempty"`
	// DeleteAt is the end of a countdown that the command has not stopped.
	DeleteAt time.Time `json:"deleteAt,omitzero"`
	// Created and Released let the user tell the old data from the empty leftover of an earlier rescue.
	Created  time.Time `json:"created,omitzero"`
	Released time.Time `json:"released,omitzero"`

	// notes are added to the notes of the report, which drops empty and repeated ones.
	notes []string
	// err is the error behind Cause.
	err error
	// isIntact reports that there is proof that no deletion has begun. Doubt overrides it.
	isIntact bool
	// keepsRetain reports that the chosen volume has Retain, although its class doesn't ask for that.
	keepsRetain bool
	// plan is zero unless the command has done all that it can do for the volume.
	plan plan
}

// These are the values of result.Outcome, and so they are API.
const (
	outcomeReserved = "reserved"
	outcomeBound    = "bound"
	outcomeRetained = "retained"
	outcomeSkipped  = "skipped"
	outcomeRefused  = "refused"
	outcomeFailed   = "failed"
)

// newResult returns a result with the facts about the plan's volume, if it has one. The outcome is
// outcomeFailed until the caller changes it.
func (s *clusterState) newResult(p plan) *result {
	res := &result{
		Namespace: p.request.Namespace,
		Claim:     p.request.Claim,
		Volume:    p.request.PV,
		Outcome:   outcomeFailed,
	}
	if p.volume == nil {
		return res
	}

	res.Claim = cmp.Or(p.request.Claim, p.claimKey.Name)
	res.Volume = p.pv.Name
	res.isIntact = p.isIntact
	res.Created = waits.CreatedAt(p.pv)
	res.DeleteAt = p.deletion(s.now).at
	if p.state == released {
		res.Released = p.releasedAt(s.now)
	}
	return res
}

// conclude records the request's error, which may be nil, and decides whether it has succeeded.
// Outcome and Doubt must be set first.
func (r *result) conclude(err error) {
	isRescued := err == nil && r.Doubt == ""
	r.Success = isRescued || r.Outcome == outcomeSkipped
	r.err = err
	if err != nil {
		r.Cause = err.Error()
	}
}

// hasProtected reports whether the outcome is one in which something keeps the volume.
func (r *result) hasProtected() bool {
	return r.Outcome == outcomeReserved || r.Outcome == outcomeBound || r.Outcome == outcomeRetained
}

// isUnresolved reports whether the result is a failure for which the advice has no next step.
func (r *result) isUnresolved() bool {
	return !r.Success && r.err != nil && r.Outcome != outcomeRetained
}

// lacksVolume reports whether the command has found no volume to rescue for the claim's name.
func (r *result) lacksVolume() bool {
	if r.Claim == "" {
		return false
	}
	if errors.Is(r.err, errNameTaken) {
		// There was a volume, and the printed manifest says where its data is.
		return false
	}
	foundNothing := r.Volume == "" && len(r.Candidates) == 0
	return foundNothing || errors.Is(r.err, errBound)
}

// describeRelated adds to the result what the user must know about all volumes of the requested
// name. retained names the PVs on which the command has set Retain.
func (s *clusterState) describeRelated(res *result, r request, retained sets.Set[string]) {
	var others []*volume
	for _, v := range s.relatedVolumes(r) {
		if v.pv.Name != res.Volume && v.lacksClaim() {
			others = append(others, v)
		}
		res.describeVolume(v, r, retained)
	}

	if len(others) > 0 {
		res.notes = append(res.notes, s.otherChoiceNote(res, r))
	}
	if candidates, ok := errors.AsType[ambiguousNameError](res.err); ok {
		res.Candidates = s.entries(candidates)
	} else {
		res.Others = s.entries(others)
	}
}

// describeVolume adds the notes about Retain and --as-claim for one volume of the requested name.
func (r *result) describeVolume(v *volume, req request, retained sets.Set[string]) {
	if retained.Has(v.pv.Name) {
		r.Retained = true
	}
	// A later write may have reverted the Retain that this command set.
	hasRetainFromThisRun := retained.Has(v.pv.Name) && deleteguard.Retains(v.pv)
	if hasRetainFromThisRun || v.mayHaveBeenRetained() {
		r.noteRetain(v, req)
	}

	// A user who renames the chosen volume, or asks for it by its former name, needs no reminder.
	knowsOfRename := req.asClaim != "" || req.Claim == v.formerName()
	if v.pv.Name != r.Volume || !knowsOfRename {
		r.notes = append(r.notes, v.renameNote())
	}
}

// mayHaveBeenRetained reports whether the volume has an effective Retain although its class doesn't
// ask for that, so that an earlier run may have set it.
func (v *volume) mayHaveBeenRetained() bool {
	classRetains := v.class != nil && ptr.Deref(v.class.ReclaimPolicy, "") == corev1.PersistentVolumeReclaimRetain
	return deleteguard.Retains(v.pv) && !classRetains && !v.ignoresRetain()
}

// hasRetainAdvice follows the name of a volume, and says when to restore Delete. It gives no
// command, because somebody could run that too early.
const hasRetainAdvice = " has the reclaim policy Retain, which keeps its data. " +
	"Restore Delete only once the new PVC is Bound to it."

// noteRetain records that a volume of the requested name has Retain.
func (r *result) noteRetain(v *volume, req request) {
	switch {
	case req.isRepairOf(v):
		r.notes = append(r.notes, "A repaired PersistentVolume keeps the reclaim policy Retain. If it had Delete, set its "+
			"spec.persistentVolumeReclaimPolicy to that only once the repair has succeeded. "+
			"Deleting the PVC then erases the data.")
	case v.pv.Name == r.Volume:
		// The report has one note for the chosen volumes of all results.
		r.keepsRetain = true
	case v.deletedClaim != nil:
		r.notes = append(r.notes, "Volume "+v.pv.Name+hasRetainAdvice)
	}
}

// renameNote says which claim has a volume that --as-claim has renamed. It returns "" for any other
// volume.
func (v *volume) renameNote() string {
	former := v.formerName()
	switch {
	case former == "":
		return ""
	case v.state == inUse:
		return fmt.Sprintf("Volume %s once belonged to PVC %s, and is now bound to PVC %s.",
			v.pv.Name, former, v.claimKey.Name)
	default:
		return fmt.Sprintf("Volume %[1]s belonged to PVC %[2]s, and then to PVC %[3]s. "+
			"To give it back to %[2]s, undelete pv/%[1]s with --as-claim=%[2]s.",
			v.pv.Name, former, v.claimKey.Name)
	}
}

// otherChoiceNote says how to get another volume if the requested claim already has one. It returns
// "" otherwise.
func (s *clusterState) otherChoiceNote(res *result, r request) string {
	if r.restart || r.asClaim != "" {
		return ""
	}
	if v := s.volumeByName(res.Volume); v == nil || v.state != inUse {
		return ""
	}
	return "If PVC " + res.Claim + " has the wrong data, choose one of its other volumes, and name it as pv/VOLUME."
}

// name returns the name of the result's claim, or pv/NAME if the claim is unknown.
func (r *result) name() string { return cmp.Or(r.Claim, "pv/"+r.Volume) }

// qualifiedName is like name, but puts the namespace before the name of a claim.
func (r *result) qualifiedName() string {
	if r.Claim == "" {
		return r.name()
	}
	return r.Namespace + "/" + r.Claim
}

// age says when the volume was created and, if that is known, released.
func (r *result) age(now time.Time) string {
	if r.Released.IsZero() {
		return "created " + ago(r.Created, now)
	}
	return "created " + ago(r.Created, now) + ", released " + ago(r.Released, now)
}

// checkFilesAdvice follows the summary of a result that has CheckFiles.
const checkFilesAdvice = "Check its files: nothing shows that it was protected all along."

// summary returns the line that follows the result's name in the output, without a final period.
func (r *result) summary() string {
	switch {
	case r.Doubt != "":
		return "reserved, but the data may be gone: " + strings.Join(appendNew(nil, r.Doubt, r.Cause), "; ")
	case r.Outcome == outcomeRetained:
		return r.assurance("data") + ", but " + r.Cause
	case r.Outcome == outcomeReserved && r.Cause != "":
		return "reserved, but " + r.Cause
	case r.Cause != "":
		return r.Outcome + ": " + r.Cause
	case r.Outcome == outcomeBound:
		return r.assurance("data") + ", and bound to this PVC"
	case r.plan.situation == claimRecreated:
		return r.assurance("old data") + ", but not in use yet"
	}
	return r.assurance("data") + ", and reserved for the next PVC of this name"
}

// assurance returns the most that can be said of a volume without a doubt. Nothing else calls data safe.
func (r *result) assurance(data string) string {
	if r.isIntact {
		return "the " + data + " is safe"
	}
	return "the volume is protected now"
}
