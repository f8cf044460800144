package e2e

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/cluster"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/sidecar"
)

// These tests change between this build and the real binary of an earlier release.

const earlierBinaryVariable = "CSI_PROVISIONER_EARLIER"

func requireEarlierRelease(t *testing.T) {
	t.Helper()
	if os.Getenv(earlierBinaryVariable) == "" {
		t.Skipf("NOT TESTED: set %s to a build of commit 03a1775", earlierBinaryVariable)
	}
}

// startEarlierRelease is startInPod for the earlier release. stop ends it gracefully when it has no records.
func (s *environment) startEarlierRelease(args ...string) (stop func()) {
	s.t.Helper()
	o := s.inOnePod(append(args, "--extra-create-metadata")...)
	process := must[*cluster.Process](s.t)(cluster.StartProcess(cluster.Command{
		Name: "earlier", Path: os.Getenv(earlierBinaryVariable), Env: o.Env, LogFile: filepath.Join(s.t.TempDir(), "earlier.log"),
		Args: append(o.Args, "--csi-address="+o.Socket, "--kubeconfig="+o.Kubeconfig),
	}))
	s.t.Cleanup(func() { process.Stop(0) })
	return func() {
		sidecar.Eventually(s.t, "the records are cleared", func(context.Context) (bool, error) { return s.countRecords() == 0, nil })
		process.Stop(time.Minute)
	}
}

// A volume waits under the earlier release, while the next claim of its name writes to its own.
func TestVolumesThatWaitOutlastAnUpgrade(t *testing.T) {
	t.Parallel()
	requireEarlierRelease(t)
	azure := memdriver.Habits{DirectoryParameter: "shareName", DirectoryAttributes: true, HandleNamesAccount: true}
	shareClass := func() *fixture.ClassBuilder {
		return fixture.Class("c").Parameters(map[string]string{"storageAccount": "files", "shareName": "${pvc.metadata.name}"})
	}
	for name, tc := range map[string]struct {
		habits memdriver.Habits
		class  *fixture.ClassBuilder
		// endsBefore ends the delay before the upgrade. doubtful means that the old volume waits for the new one after it.
		endsBefore, doubtful bool
	}{
		"an ordinary volume":      {class: fixture.Class("c")},
		"a directory":             {habits: inAttributes, class: subDirClass(directoryOfClaim)},
		"a share":                 {habits: azure, class: shareClass()},
		"a share after its delay": {habits: azure, class: shareClass(), endsBefore: true},
		"an access point":         {habits: inClassOnly, class: accessPointClass(), doubtful: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, tc.habits)
			stop := s.startEarlierRelease("--delete-delay=24h")
			class := s.Class(t, tc.class)
			old := s.releaseNew("data", class)
			s.awaitPromise(old.Name, 24*time.Hour)
			data := s.createAndFill("data", class)
			if tc.endsBefore {
				s.setDeleteDelay(class, "1s")
				s.awaitPVEvent(old.Name, corev1.EventTypeWarning, data.pv.Name)
			}
			stop()
			s.wantStillWaiting(old)

			s.startInPod("--delete-delay=1h")
			if !tc.endsBefore {
				s.passBy()
				s.wantStillWaiting(old)
				if tc.doubtful {
					s.awaitPV(data.pv.Name, "has its directory", func(pv *corev1.PersistentVolume) bool { return pv.Annotations[annDirectory] != "" })
				}
				s.setDeleteDelay(class, "1s")
			}
			if tc.doubtful {
				s.awaitPVEvent(old.Name, corev1.EventTypeWarning, data.pv.Name)
				s.awaitOnlyPVs(data, userData{pv: old})
			} else {
				s.awaitOnlyPVs(data)
			}
			s.DeleteClaim(t, "data")
			s.Empty(t)
		})
	}
}

func TestRollbackKeepsAReboundVolume(t *testing.T) {
	t.Parallel()
	requireEarlierRelease(t)
	s, class, data := withEarlierVolume(t, rebindingClass("true"))
	s.Claim(t, fixture.Claim("data").Class(class))
	s.wantRebound(data)
	marked := s.createAndFill("marked", class)
	s.release(marked.pv)
	s.killIdle()
	s.changePV(marked.pv.Name, func(pv *corev1.PersistentVolume) {
		pv.Annotations[wellknown.AnnDeletionBegun] = string(pv.Spec.ClaimRef.UID)
	})
	s.setDeleteDelay(class, "0")

	s.startEarlierRelease()
	s.awaitOnlyPVs(data)
	s.wantRebound(data)
	s.DeleteClaim(t, "data")
	s.Empty(t)
}
