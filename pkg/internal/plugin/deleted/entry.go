package deleted

import (
	"cmp"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// The values of deletion and rebinds. They are API.
const (
	deletionTerminating = "terminating"
	deletionBegun       = "begun"
	deletionDue         = "due"
	deletionScheduled   = "scheduled"
	deletionHeld        = "held"
	deletionRetained    = "retained"
	deletionReserved    = "reserved"

	yes     = "yes"
	no      = "no"
	unknown = "unknown"
)

// byUrgency is the order of the list. An unknown deadline may be the earliest.
var byUrgency = []string{deletionTerminating, deletionBegun, deletionDue, unknown, deletionScheduled, deletionHeld, deletionRetained, deletionReserved}

// entry is a volume whose claim is deleted. Its names are API; docs/reference/undelete.md explains them.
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

	// These are cells of the table.
	deleted, erasedIn, state string
	// isUrgent reports that the data has to be rescued before the pods of the claim stop.
	isUrgent bool
	// isBeyondRescue reports that undelete cannot bring the data back.
	isBeyondRescue bool
}

// entries describes the volumes, the earliest deadline first.
func (s *snapshot) entries(volumes []*volume) []entry {
	all := make([]entry, len(volumes))
	for i, v := range volumes {
		e := entry{
			Namespace: v.claim.Namespace, Claim: v.claim.Name, Volume: v.pv.Name, Driver: v.driver.name,
			Class: storagehelpers.GetPersistentVolumeClass(v.pv), Size: v.pv.Spec.Capacity.Storage().String(),
			Created: waits.CreatedAt(v.pv), Released: v.releasedAt(s.now), Rebinds: s.rebinds(v),
			isUrgent:       v.state == terminating || v.isVanishing() || s.isEndangered(v) || s.mayBeEndangered(v),
			isBeyondRescue: v.needsCopy() || v.loss != "",
		}
		e.Deletion, e.Cause, e.DeleteAt = v.deletion(s.now)
		e.deleted, e.erasedIn, e.state = ago(cmp.Or(s.deletedAt(v.heldBy), e.Released), s.now), e.timeLeft(s.now), s.stateCell(v)
		if v.state == terminating {
			e.Released = time.Time{}
			e.erasedIn = v.afterPodExit().ErasedIn
			if s.deletedAt(v.heldBy).IsZero() {
				e.deleted = "not yet"
			}
		}
		all[i] = e
	}
	slices.SortFunc(all, func(a, b entry) int {
		return cmp.Or(
			cmp.Compare(slices.Index(byUrgency, a.Deletion), slices.Index(byUrgency, b.Deletion)), a.DeleteAt.Compare(b.DeleteAt),
			cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Claim, b.Claim), cmp.Compare(a.Volume, b.Volume),
		)
	})
	return all
}

// deletion returns what becomes of the volume, why, and when. The time is zero unless the deletion is scheduled.
func (v *volume) deletion(now time.Time) (kind, cause string, at time.Time) {
	switch {
	case v.state == terminating:
		return deletionTerminating, "when the pods of the PVC stop, " + v.afterPodExit().Text, at
	case v.isVanishing() && v.heldBy == nil:
		return deletionHeld, "the PersistentVolume is being deleted, but the volume is still attached to a node", at
	case v.mayBeVanishing():
		return unknown, "the PersistentVolume is being deleted, and " + errAttachmentsUnknown.Error(), at
	case v.pv.DeletionTimestamp != nil:
		return deletionBegun, "the PersistentVolume is being deleted", at
	case v.deletionBegun():
		return deletionBegun, "the driver may have been asked to delete the volume", at
	case retention.IsStandIn(v.pv) && (v.state == reserved || guard.Retains(v.pv)):
		return unknown, "it only stands for a volume of the host cluster", at
	case v.state != released:
		return deletionReserved, "it is kept for the next PVC of its name", at
	case guard.Retains(v.pv):
		return deletionRetained, "its reclaim policy is Retain", at
	case v.driver.ignoresDelays() != "":
		return deletionDue, v.driver.ignoresDelays(), at
	}
	judged := v.driver.objects.Volume(v.pv.Name)
	if !showsRelease(v.pv) {
		judged = guard.VolumeOf(v.driver.objects.Settings, v.asReleased(now), judged.Handle, v.class, now)
	}
	_, facts, verdict := waits.OfVolume(waits.VolumeFacts{Objects: v.driver.objects, Volume: judged, Now: now, Records: v.driver.records})
	switch {
	case verdict.Action == guard.Ignore:
		return unknown, verdict.Cause.Error(), at
	case verdict.InOwnDelay() && facts.Delay.FromSeen:
		return unknown, "the PersistentVolume does not record when it was released; its event has the time of the deletion", at
	case verdict.Action == guard.AwaitDelay && !verdict.Until.IsZero():
		return deletionScheduled, verdict.Cause.Error(), verdict.Until.UTC()
	case verdict.Action == guard.AwaitSidecar: // That takes only seconds.
		return deletionDue, verdict.Cause.Error(), at
	case verdict.Waits():
		return deletionHeld, verdict.Cause.Error(), at
	case v.mayHaveUnseenDelay():
		return unknown, "it may be waiting for --delete-delay, whose value is unknown", at
	case verdict.Action != guard.Delete:
		return deletionDue, "only the PersistentVolume is removed: " + verdict.Cause.Error(), at
	}
	return deletionDue, "it has no delete delay, or the delay has ended", at
}

// afterPodExit says what happens to the volume of a terminating claim.
func (v *volume) afterPodExit() retention.PodExit {
	d := v.driver
	return retention.Held{
		PV: v.pv, Class: v.class, Settings: d.objects.Settings, FlagKnown: d.flagSeen, Ours: d.ours, Original: d.original, NotCSI: d.notCSI,
		DriverPods: d.pods,
	}.AfterPodExit()
}

// rebinds returns whether a claim of the old name that fits gets the volume without a command.
func (s *snapshot) rebinds(v *volume) string {
	claim, namespace := s.claims[v.claim], s.namespaces[v.claim.Namespace]
	isRival := func(other *volume) bool { return other != v && other.state == reserved }
	switch {
	case v.pv.DeletionTimestamp != nil, slices.ContainsFunc(s.byClaim[v.claim], isRival):
		return no
	case v.state == reserved: // Kubernetes does that, whatever the class says.
		return yes
	case v.driver.original, v.driver.notCSI, !rebind.Enabled(v.class):
		return no
	case claim == nil, s.isDeleted(claim):
		claim = undo.ClaimFor(v.pv, v.claim.Name)
		claim.UID, claim.CreationTimestamp, claim.Spec.VolumeName = "next-claim", metav1.NewTime(s.now), ""
		claim.Annotations = map[string]string{wellknown.AnnStorageProvisioner: v.class.Provisioner}
	}
	objects := v.driver.objects
	f := rebind.Facts{Settings: objects.Settings, Claim: claim, Class: v.class, Circumstances: objects.Circumstances(claim)}
	for _, namesake := range s.byClaim[v.claim] {
		pv := namesake.pv
		if namesake.state == terminating || (namesake.state == released && !showsRelease(pv)) {
			pv = namesake.asReleased(s.now)
		}
		f.Volumes = append(f.Volumes, rebind.VolumeOf(objects.Settings, pv, v.class, s.now))
	}
	decision := rebind.Decide(f)
	lacksDelay := func(p rebind.PassedOver) bool { return p.PV.Name == v.pv.Name && p.Reason == rebind.Unprotected }
	switch {
	case v.mayHaveUnseenDelay() && slices.ContainsFunc(decision.PassedOver, lacksDelay):
		return unknown
	case decision.PV == nil, decision.PV.Name != v.pv.Name, decision.Action == rebind.AwaitUser:
		return no
	case !v.driver.ours, decision.NeedsNamespace && namespace.err != nil:
		return unknown
	}
	return yes
}

func (s *snapshot) stateCell(v *volume) string {
	switch claim := s.claims[v.claim]; {
	case v.state == terminating:
		return "Terminating"
	case s.isLeftOver(v):
		return "Released" // Another volume has the claim's data.
	case claim != nil && hasOtherVolume(claim, v.pv) && !s.isDeleted(claim):
		return "Recreated"
	case v.state == reserved:
		return "Reserved"
	}
	return "Released"
}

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

func ago(t, now time.Time) string {
	if t.IsZero() {
		return "<unknown>"
	}
	return duration.HumanDuration(max(now.Sub(t), 0)) + " ago"
}

func (e entry) deletionCell() string {
	switch e.Deletion {
	case deletionScheduled:
		return timeCell(e.DeleteAt)
	case deletionRetained, deletionReserved:
		return "never (" + e.Deletion + ")"
	}
	return e.Deletion
}

func timeCell(t time.Time) string {
	if t.IsZero() {
		return "<unknown>"
	}
	return t.Format(time.RFC3339)
}
