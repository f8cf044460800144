package deleted

import (
	"cmp"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// entry is a row of the command deleted: a volume whose claim is deleted. Its JSON names are API,
// and docs/reference/undelete.md explains them.
type entry struct {
	Namespace string    `json:"namespace"`
	Claim     string    `json:"claim"`
	Volume    string    `json:"volume"`
	Driver    string    `json:"driver"`
	Class     string    `json:"class"`
	Size      string    `json:"size"`
	Created   time.Time `json:"created"`
	Released  time.Time `json:"released,omitzero"`
	Deletion  string    `json:"deletion"`
	DeleteAt  time.Time `json:"deleteAt,omitzero"`
	Cause     string    `json:"cause"`
	Rebinds   string    `json:"rebinds"`

	// These are the cells of the columns DELETED, ERASED IN and STATE.
	deleted  string
	erasedIn string
	state    string

	// spared is that of the forecast.
	spared string
	// isUrgent reports that the data has to be rescued before the pods of the claim stop.
	isUrgent bool
	// isBeyondRescue reports that undelete can't bring the data back.
	isBeyondRescue bool
}

// entries returns an entry for each volume, with the most urgent first.
func (s *clusterState) entries(volumes []*volume) []entry {
	entries := make([]entry, len(volumes))
	for i, v := range volumes {
		entries[i] = s.newEntry(v)
	}
	query.Sort(entries, compareUrgency)
	return entries
}

// newEntry describes one volume.
func (s *clusterState) newEntry(v *volume) entry {
	deletion := v.deletion(s.now)
	needsPods := v.state == terminating || v.isTerminatingButIntact() || s.isEndangered(v) || s.mayBeEndangered(v)
	e := entry{
		Namespace:      v.claimKey.Namespace,
		Claim:          v.claimKey.Name,
		Volume:         v.pv.Name,
		Driver:         v.driver.name,
		Class:          storagehelpers.GetPersistentVolumeClass(v.pv),
		Size:           v.pv.Spec.Capacity.Storage().String(),
		Created:        waits.CreatedAt(v.pv),
		Released:       v.releasedAt(s.now),
		Deletion:       deletion.kind,
		DeleteAt:       deletion.at,
		Cause:          deletion.cause,
		Rebinds:        s.rebinds(v),
		state:          s.stateCell(v),
		spared:         deletion.spared,
		isUrgent:       needsPods && !v.isHeldByShield(),
		isBeyondRescue: v.needsCopy() || v.nodeLoss != "",
	}
	claimDeletedAt := s.deletedAt(v.deletedClaim)
	e.deleted = ago(cmp.Or(claimDeletedAt, e.Released), s.now)
	e.erasedIn = e.timeLeft(s.now)
	if deletion.keepsFiles && v.driver.serving.IsOurs() {
		// A countdown is still shown as one, because the reason to keep the files may be gone by its end.
		e.erasedIn = "never"
	}

	// A terminating volume isn't released yet, so its deadline depends on when its pods stop.
	if v.state == terminating {
		e.Released = time.Time{}
		e.erasedIn = deletion.podExit.ErasedIn
		if claimDeletedAt.IsZero() {
			// The claim will be deleted with the pod of a scaled-down StatefulSet.
			e.deleted = "not yet"
		}
	}
	return e
}

// byUrgency is the order of the entries. An unknown deadline comes before a scheduled one, because
// it may be earlier.
var byUrgency = []string{
	deletionTerminating,
	deletionBegun,
	deletionDue,
	unknown,
	deletionScheduled,
	deletionHeld,
	deletionRetained,
	deletionReserved,
}

func compareUrgency(a, b entry) int {
	return cmp.Or(
		cmp.Compare(slices.Index(byUrgency, a.Deletion), slices.Index(byUrgency, b.Deletion)),
		a.DeleteAt.Compare(b.DeleteAt),
		cmp.Compare(a.Namespace, b.Namespace),
		cmp.Compare(a.Claim, b.Claim),
		cmp.Compare(a.Volume, b.Volume),
	)
}

// stateCell returns the cell of the column STATE.
func (s *clusterState) stateCell(v *volume) string {
	claim := s.claims[v.claimKey]
	switch {
	case v.state == terminating:
		return "Terminating"
	case s.isSuperseded(v):
		// This isn't shown as Recreated, because the claim's other volume has the right data.
		return "Released"
	case claim != nil && hasOtherVolume(claim, v.pv) && !s.isDeleted(claim):
		return "Recreated"
	case v.state == reserved:
		return "Reserved"
	}
	return "Released"
}

// timeLeft returns the cell of the column ERASED IN.
func (e entry) timeLeft(now time.Time) string {
	switch e.Deletion {
	case deletionScheduled:
		return duration.HumanDuration(e.DeleteAt.Sub(now))
	case deletionRetained, deletionReserved:
		return "never"
	case deletionBegun, deletionDue:
		return "now"
	}
	return e.Deletion
}

// deletionCell returns the cell of the column DELETION, which has the exact deadline.
func (e entry) deletionCell() string {
	switch e.Deletion {
	case deletionScheduled:
		return timeCell(e.DeleteAt)
	case deletionRetained, deletionReserved:
		return "never (" + e.Deletion + ")"
	}
	return e.Deletion
}
