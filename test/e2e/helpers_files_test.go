package e2e

import (
	"context"
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// withFiles returns an environment without a sidecar, whose volumes can have files.
func withFiles(t *testing.T, habits memdriver.Habits) *environment {
	t.Helper()
	return withDriver(t, memdriver.Config{Dir: t.TempDir(), Habits: habits})
}

// userData is what the user of a claim has written: files that each hold the name of its PersistentVolume.
type userData struct {
	pv    *corev1.PersistentVolume
	files int
}

// fill waits until the claim is bound, and writes files into its volume.
func (s *environment) fill(claim string, files int) userData {
	s.t.Helper()
	_, pv := s.Bound(s.t, claim)
	for i := range files {
		if err := s.Driver.WriteFile(pv.Spec.CSI.VolumeHandle, fmt.Sprint("file-", i), pv.Name); err != nil {
			s.t.Fatalf("claim %s is bound, and cannot be written to: %v", claim, err)
		}
	}
	return userData{pv, files}
}

// createAndFill creates a claim, and writes a file into its volume.
func (s *environment) createAndFill(claim, class string) userData {
	s.t.Helper()
	s.Claim(s.t, fixture.Claim(claim).Class(class))
	return s.fill(claim, 1)
}

func (s *environment) wantIntact(data userData) {
	s.t.Helper()
	s.wantIntactIn(s.Driver.Files, data)
}

// awaitOnlyPVs waits until no operation is recorded and the driver has only the PersistentVolumes of the data, which
// must be intact.
func (s *environment) awaitOnlyPVs(kept ...userData) {
	s.t.Helper()
	var want []string
	for _, data := range kept {
		want = append(want, data.pv.Name)
	}
	slices.Sort(want)
	await.Eventually(s.t, fmt.Sprint("the operations have ended, and the PersistentVolumes are ", want), func(ctx context.Context) (bool, error) {
		ended := s.countRecords() == 0 // first, because an operation may end with a PersistentVolume
		names, err := s.PVs(ctx)
		for _, data := range kept {
			if data.files > 0 {
				s.wantIntact(data)
			}
		}
		return ended && slices.Equal(names, want), err
	})
}
