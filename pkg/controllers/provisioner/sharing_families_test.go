package provisioner

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

func TestDeletionOfAnAccessPointHoldsBackOnlyItsOwnName(t *testing.T) {
	t.Parallel()
	for claim, createdAt := range map[string]int{"old": 9, "neighbor": 0} {
		t.Run(claim, func(t *testing.T) {
			inWorld(t, nil, func(_ *testing.T, w *world) {
				w.recreateClass(func(class *storagev1.StorageClass) {
					class.Parameters = map[string]string{"fileSystemId": "fs-1", "subPathPattern": "team", "ensureUniqueDirectory": "false"}
				})
				w.deleteAnswers(answer{after: 9 * time.Second})
				pv := inTeam("old", corev1.VolumeReleased)
				pv.Spec.CSI.VolumeAttributes, pv.Annotations[wellknown.AnnDirectory] = nil, "fs-1:/team"
				w.put(pv)
				w.pass(0)
				w.claim(claim)
				w.pass(time.Minute)
				w.calls(createdAt)
			})
		})
	}
}

func TestAwaitedDeletionBacksOffUpToOneTimeout(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.shareDirectory()
		w.deleteAnswers(append([]answer{{after: time.Second, code: codes.Aborted}}, always(aborted)...)...)
		w.neighbour(corev1.VolumeReleased)
		w.claim("c")
		w.pass(time.Minute)
		var seconds []int
		for _, call := range w.driver.deleteCalls() {
			seconds = append(seconds, int(call.at.Seconds()))
		}
		if want := []int{0, 2, 4, 8, 16, 26, 36, 46, 56}; !slices.Equal(seconds, want) {
			t.Errorf("DeleteVolume calls at %v seconds, want %v", seconds, want)
		}
		w.calls()
	})
}

func TestOrphanWithoutADirectory(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		parameter, value string
		restarts         bool
		reports          int
	}{
		"another cluster may own the access point":   {"reuseAccessPoint", "true", true, 1},
		"also if the same process began the request": {"reuseAccessPoint", "true", false, 1},
		"the access point is not reused":             {"reuseAccessPoint", "false", true, 0},
		"subDir is only a parent":                    {"subDir", "volumes", true, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.recreateClass(func(class *storagev1.StorageClass) { class.Parameters = map[string]string{tc.parameter: tc.value} })
				w.driver.answers(always(timedOut)...)
				claim := w.claim("c")
				w.pass(10 * time.Minute)
				w.removeClaim(claim, tc.restarts)
				w.driver.answers(answer{})
				w.pass(time.Hour)
				w.reports(provisioning.ReportShared, tc.reports)
				if wasRepeated := w.pv(pvOfC) != nil; wasRepeated != (tc.reports == 0) {
					t.Errorf("the request was repeated: %t", wasRepeated)
				}
				if len(w.events.having("may belong to another cluster")) != tc.reports || len(w.events.having("delete it")) > 0 {
					t.Errorf("events %v", w.events.having("Look for it"))
				}
			})
		})
	}
}
