package deleter

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// staticNFS returns a hand-written PersistentVolume for the directory of inDirectory.
func staticNFS(name string) *fixture.PVBuilder {
	return fixture.PV(name).UID("uid-"+name).Policy(corev1.PersistentVolumeReclaimRetain).Phase(corev1.VolumeBound).NFS("nas", "/export/team")
}

func TestStaticNFSVolumeKeepsADirectoryAtTheEndOfItsDelay(t *testing.T) {
	t.Parallel()
	for name, static := range map[string]*fixture.PVBuilder{
		"the same server":  staticNFS("look"),
		"another spelling": staticNFS("look").NFS("192.0.2.1", "/export//team/"),
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.configure = delayOfADay
				w.add(inDirectory(released("pv")), static.Obj())
				w.start()
				w.pass(day - time.Minute)
				w.wantPV("pv", true)

				w.pass(time.Hour)
				w.wantCalls(0)
				w.wantPV("pv", false)
				w.wantEvents(1, "Warning VolumeKept", "PersistentVolume look")
			})
		})
	}
}

func TestBriefLookThroughStaticNFSVolumesChangesNothing(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = delayOfADay
		w.add(inDirectory(released("pv")))
		for i := range guard.Crowd {
			w.add(staticNFS(fmt.Sprint("look-", i)).Obj())
		}
		w.start()
		w.pass(time.Hour)

		for i := range guard.Crowd {
			w.remove(fmt.Sprint("look-", i))
		}
		w.pass(day)
		w.wantCallsAt(day)
		w.wantEvents(0, "Warning")
	})
}

func TestDeletionWaitsForAStaticNFSVolumeWithoutRetain(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = delayOfADay
		w.add(inDirectory(released("pv")), staticNFS("look").Policy(corev1.PersistentVolumeReclaimDelete).Obj())
		w.start()
		w.pass(day + 10*time.Minute)
		w.wantCalls(0)
		w.wantEvents(1, "Warning VolumeFailedDelete", "PersistentVolume look")

		w.remove("look")
		w.pass(pollInterval)
		w.wantCalls(1)
	})
}

func TestNFSVolumesThatKeepNothing(t *testing.T) {
	t.Parallel()
	onNode := func(s *kit.Setup) {
		delayOfADay(s)
		s.Node = &kit.Node{Name: "here"}
	}
	provisioned := fixture.PV("look").ProvisionedBy("example.com/nfs").Policy(corev1.PersistentVolumeReclaimRetain)
	for name, tc := range map[string]struct {
		configure func(*kit.Setup)
		pv        *fixture.PVBuilder
	}{
		"without a delay":        {nil, staticNFS("look")},
		"in node deployment":     {onNode, staticNFS("look")},
		"the whole export":       {delayOfADay, staticNFS("look").NFS("nas", "/export")},
		"of another provisioner": {delayOfADay, provisioned.NFS("nas", "/export/team")},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.configure = tc.configure
				w.add(inDirectory(released("pv")), tc.pv.Obj())
				w.start()
				w.pass(2 * day)
				w.wantCalls(1)
			})
		})
	}
}

func TestStaticNFSVolumeThatOnlyTheListShowsKeepsTheDirectory(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = delayOfADay
		w.takeover = true
		w.deny("patch", "update") // Otherwise the deletion would wait for the cache to show its mark.
		w.add(inDirectory(released("pv")))
		w.fillAndFreeze()
		w.add(staticNFS("look").Obj())

		w.start()
		w.pass(day + time.Minute)
		w.wantCalls(0)
	})
}
