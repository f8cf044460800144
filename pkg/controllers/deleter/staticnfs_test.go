package deleter

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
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
		for i := range deleteguard.Crowd {
			w.add(staticNFS(fmt.Sprint("look-", i)).Obj())
		}
		w.start()
		w.pass(time.Hour)

		for i := range deleteguard.Crowd {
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
	ofProvisioner := fixture.PV(pvB).ProvisionedBy("example.com/nfs").Policy(corev1.PersistentVolumeReclaimRetain)
	for name, tc := range map[string]struct {
		configure func(*kit.Setup)
		pv        *fixture.PVBuilder
	}{
		"not Bound, in a reused directory": {nil, staticNFS("look").Phase(corev1.VolumeReleased)},
		"in node deployment":               {onNode, staticNFS("look")},
		"the whole export":                 {delayOfADay, staticNFS("look").NFS("nas", "/export")},
		"of another provisioner":           {delayOfADay, ofProvisioner.NFS("nas", "/export/team")},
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

// inOwnDirectory returns a released PersistentVolume whose directory is named after it.
func inOwnDirectory() *corev1.PersistentVolume {
	pv := released("pv").Class("nfs").Handle("nas#export#pv#").Obj()
	pv.Spec.CSI.VolumeAttributes = map[string]string{"server": "nas", "share": "/export", "subdir": "pv"}
	return pv
}

func TestStaticNFSVolumeProtectsAnOwnDirectoryWithoutADelay(t *testing.T) {
	t.Parallel()
	const (
		retain, remove        = corev1.PersistentVolumeReclaimRetain, corev1.PersistentVolumeReclaimDelete
		kept, waiting, erased = "kept", "waiting", "erased"
	)
	for _, tc := range []struct {
		policy corev1.PersistentVolumeReclaimPolicy
		phase  corev1.PersistentVolumePhase
		want   string
	}{
		{retain, corev1.VolumeAvailable, kept},
		{retain, corev1.VolumeBound, kept},
		{retain, corev1.VolumeReleased, kept},
		{retain, corev1.VolumeFailed, kept},
		{remove, corev1.VolumeAvailable, waiting},
		{remove, corev1.VolumeBound, waiting},
		{remove, corev1.VolumeReleased, erased},
		{remove, corev1.VolumeFailed, erased},
	} {
		t.Run(fmt.Sprint(tc.policy, " ", tc.phase), func(t *testing.T) {
			inWorld(t, func(w *world) {
				static := staticNFS("look").NFS("nas", "/export/pv").Policy(tc.policy).Phase(tc.phase)
				w.add(inOwnDirectory(), static.Obj())
				w.start()
				w.pass(time.Hour)
				w.wantPV("pv", tc.want == waiting)

				switch tc.want {
				case erased:
					w.wantCallsAt(0)
				case kept:
					w.wantCalls(0)
					w.wantEvents(1, "Warning VolumeKept", "PersistentVolume look")
				case waiting:
					w.wantCalls(0)
					w.wantEvents(1, "Warning VolumeFailedDelete", "PersistentVolume look")
					w.update(static.Phase(corev1.VolumeFailed).Obj())
					w.pass(pollInterval)
					w.wantCalls(1)
				}
			})
		})
	}
}

func TestStaticNFSVolumesThatKeepNoDirectoryWithoutADelay(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*world, *corev1.PersistentVolume){
		"the class reuses directories, and the PV isn't Bound": func(w *world, _ *corev1.PersistentVolume) {
			w.add(fixture.Class("nfs").Parameters(map[string]string{"server": "nas", "subDir": "${pvc.metadata.name}"}).Obj())
			w.update(staticNFS("look").NFS("nas", "/export/pv").Phase(corev1.VolumeAvailable).Obj())
		},
		"the driver leaves the directory alone": func(_ *world, pv *corev1.PersistentVolume) {
			pv.Spec.CSI.VolumeHandle = "nas#export#pv##retain"
			pv.Spec.CSI.VolumeAttributes["onDelete"] = "retain"
		},
		"in node deployment": func(w *world, _ *corev1.PersistentVolume) {
			w.configure = func(s *kit.Setup) { s.Node = &kit.Node{Name: "here"} }
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				pv := inOwnDirectory()
				w.add(staticNFS("look").NFS("nas", "/export/pv").Obj())
				change(w, pv)
				w.add(pv)
				w.start()
				w.pass(time.Minute)
				w.wantCallsAt(0)
			})
		})
	}
}

func TestStaticNFSVolumeDoesNotEndTheDelayOfAnOwnDirectory(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = delayOfADay
		w.add(inOwnDirectory(), staticNFS("look").NFS("nas", "/export/pv").Obj())
		w.start()
		w.pass(time.Hour)
		w.wantPV("pv", true)

		w.remove("look")
		w.pass(day)
		w.wantCallsAt(day)
	})
}

// Without a UUID in the path, only the rule for doubtful twins covers another name of the server.
func TestStaticNFSVolumeProtectsAnOwnDirectoryUnderAnotherNameOfItsServer(t *testing.T) {
	inWorld(t, func(w *world) {
		w.add(inOwnDirectory(), staticNFS("look").NFS("192.0.2.1", "/export/pv").Obj())
		w.start()
		w.wantFate(inOwnDirectory(), isKept, "look")
	})
}
