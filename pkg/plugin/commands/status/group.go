package status

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// waitingObject is a PVC, PersistentVolume, operation or pod that waits, with the cause.
type waitingObject struct {
	waits.Wait
	// name identifies the object in the report.
	name string
	// ownNames has the names that belong to this object, such as its namespace. They are ignored
	// when causes are compared, so that objects with the same problem fall into one group.
	ownNames []string
	// next is the plugin command that tells more about the object.
	next hint.Line
	// claim is nil unless the object is a PVC.
	claim *corev1.PersistentVolumeClaim
}

// causeKey is equal for the objects that share a line in the report.
type causeKey struct {
	reason string
	// pattern is the text of the cause without names, times and IDs.
	pattern string
	stuck   bool
}

// groupByCause counts the objects by cause. The causes of stuck objects come first, and then the
// most frequent ones. incomplete says that not all objects of this kind could be read.
// It sorts objects in place.
func groupByCause(objects []waitingObject, incomplete bool, now time.Time) waitSummary {
	// The oldest object of each group comes first, and so represents the group.
	query.Sort(objects, func(a, b waitingObject) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.name, b.name))
	})

	summary := waitSummary{Count: len(objects), Incomplete: incomplete}
	groupIndex := map[causeKey]int{}
	for _, object := range objects {
		key := causeKey{
			reason:  object.Reason,
			pattern: waits.Pattern(object.Cause, object.ownNames),
			stuck:   object.Stuck(now),
		}
		if _, hasGroup := groupIndex[key]; !hasGroup {
			groupIndex[key] = len(summary.Causes)
			summary.Causes = append(summary.Causes, newCauseGroup(object, now))
		}
		summary.Causes[groupIndex[key]].Count++
		if key.stuck {
			summary.Stuck++
		}
	}

	slices.SortStableFunc(summary.Causes, func(a, b causeGroup) int {
		return cmp.Or(stuckFirst(a.Stuck, b.Stuck), cmp.Compare(b.Count, a.Count))
	})
	return summary
}

// newCauseGroup returns a group that is described by its oldest object. Its count is still zero.
func newCauseGroup(oldest waitingObject, now time.Time) causeGroup {
	age := max(0, now.Sub(oldest.Since))
	return causeGroup{
		Reason:          oldest.Reason,
		Cause:           oldest.Cause,
		Stuck:           oldest.Stuck(now),
		Oldest:          oldest.name,
		OldestSeconds:   int64(age / time.Second),
		next:            oldest.next,
		needsWholeCause: oldest.NeedsWholeCause(),
	}
}

// stuckFirst is a comparison that sorts a stuck item before one that isn't stuck.
func stuckFirst(aIsStuck, bIsStuck bool) int {
	switch {
	case aIsStuck == bIsStuck:
		return 0
	case aIsStuck:
		return -1
	default:
		return 1
	}
}
