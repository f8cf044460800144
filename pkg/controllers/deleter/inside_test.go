package deleter

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

const (
	uuidA    = "0b1c2d3e-4f50-4172-8394-a5b6c7d8e9f0"
	uuidB    = "11111111-2222-4333-8444-555555555555"
	uuidCeph = "8a528de0-e274-41ec-b069-0a580a800213"
	pvA      = "pvc-" + uuidA
	pvB      = "pvc-" + uuidB

	reclaim = corev1.PersistentVolumeReclaimDelete
)

// provisioned returns a released PV that is named after the UID of its PVC.
func provisioned(uuid string) *fixture.PVBuilder {
	return released("pvc-" + uuid).BoundTo(fixture.Claim("claim-" + uuid).UID(uuid).Obj())
}

// byHand returns a Bound static PV of the driver with Retain.
func byHand(name string) *fixture.PVBuilder {
	return fixture.PV(name).UID("uid-" + name).Driver(driverName).Policy(retain).Phase(corev1.VolumeBound).
		BoundTo(fixture.Claim(name).UID("claim-" + name).Obj())
}

// withAttributes takes keys and values in turn.
func withAttributes(b *fixture.PVBuilder, pairs ...string) *corev1.PersistentVolume {
	pv := b.Obj()
	pv.Spec.CSI.VolumeAttributes = map[string]string{}
	for i := 0; i < len(pairs); i += 2 {
		pv.Spec.CSI.VolumeAttributes[pairs[i]] = pairs[i+1]
	}
	return pv
}

// inSubDir returns the PV as the NFS driver describes it. more are further attributes.
func inSubDir(b *fixture.PVBuilder, subDir string, more ...string) *corev1.PersistentVolume {
	pv := withAttributes(b, append([]string{"server", "nas", "share", "/export", "subdir", subDir}, more...)...)
	attributes := pv.Spec.CSI.VolumeAttributes
	pv.Spec.CSI.VolumeHandle = strings.Join([]string{
		attributes["server"], strings.Trim(attributes["share"], "/"), strings.Trim(subDir, "/"), pv.Name, attributes["onDelete"],
	}, "#")
	return pv
}

func withHandle(pv *corev1.PersistentVolume, handle string) *corev1.PersistentVolume {
	pv.Spec.CSI.VolumeHandle = handle
	return pv
}

// fate is what has become of a released volume.
type fate string

const (
	isKept    fate = "kept"
	isWaiting fate = "waiting"
	isErased  fate = "erased"
)

// wantFate checks the calls, the PV and its events. They must name other, unless that is empty.
func (w *world) wantFate(pv *corev1.PersistentVolume, want fate, other string) {
	w.Helper()
	calls, wantCalls := 0, 0
	for _, handle := range w.called() {
		if handle == pv.Spec.CSI.VolumeHandle {
			calls++
		}
	}
	w.wantPV(pv.Name, want == isWaiting)

	switch want {
	case isErased:
		wantCalls = 1
		w.wantEvents(0, "VolumeKept")
	case isKept:
		w.wantEvents(1, "Warning VolumeKept", other,
			"only when no PersistentVolume leads into it and nobody needs its files (reported as shared)")
	case isWaiting:
		w.wantEvents(1, "Warning VolumeFailedDelete", "PersistentVolume "+other)
	}
	if calls != wantCalls {
		w.Errorf("DeleteVolume calls %v, want %d for %s", w.called(), wantCalls, pv.Name)
	}
}

// insideCase has a released volume, and another PV, which may be nil.
type insideCase struct {
	volume, other *corev1.PersistentVolume
	want          fate
}

// runInsideCases plays each case without a delay, with one, and in a new leader whose cache lacks the other PV.
func runInsideCases(t *testing.T, cases map[string]insideCase) {
	t.Helper()
	t.Parallel()
	for name, tc := range cases {
		var other string
		if tc.other != nil {
			other = tc.other.Name
		}
		addOther := func(w *world) {
			if tc.other != nil {
				w.add(tc.other.DeepCopy())
			}
		}

		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.add(tc.volume.DeepCopy())
				addOther(w)
				w.start()
				w.wantFate(tc.volume, tc.want, other)
			})
		})
		t.Run(name+", after a delay", func(t *testing.T) {
			inWorld(t, func(w *world) {
				delayed := tc.volume.DeepCopy()
				delayed.Annotations[wellknown.AnnDeleteDelay] = "24h"
				w.add(delayed)
				addOther(w)
				w.start()
				w.pass(day - time.Minute)
				w.wantPV(delayed.Name, true)
				w.wantEvents(0, "Warning")

				w.pass(time.Hour)
				w.wantFate(tc.volume, tc.want, other)
			})
		})
		t.Run(name+", which only the list shows", func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.takeover = true
				w.deny("patch", "update") // Otherwise the deletion would wait for the cache to show its writes.
				w.add(tc.volume.DeepCopy())
				w.fillAndFreeze()
				addOther(w)
				w.start()
				w.pass(time.Minute)
				if isCalled := len(w.called()) > 0; isCalled != (tc.want == isErased) {
					w.Errorf("DeleteVolume calls %v, want the volume to be %s", w.called(), tc.want)
				}
			})
		})
	}
}

func TestWholeExportIsKept(t *testing.T) {
	bound := provisioned(uuidB).Phase(corev1.VolumeBound)
	smb := withAttributes(provisioned(uuidA).Handle("nas/export##"+pvA+"#"), "source", "//nas/export", "subDir", "/")
	runInsideCases(t, map[string]insideCase{
		"a slash":                 {inSubDir(provisioned(uuidA), "/"), nil, isKept},
		"a dot":                   {inSubDir(provisioned(uuidA), "."), nil, isKept},
		"down and up":             {inSubDir(provisioned(uuidA), "a/.."), nil, isKept},
		"the root of the server":  {inSubDir(provisioned(uuidA), "/", "share", "/"), nil, isKept},
		"SMB":                     {smb, nil, isKept},
		"under another name":      {withHandle(inSubDir(released("restored"), "/"), "nas#export##"+pvA+"#"), nil, isKept},
		"archive":                 {inSubDir(provisioned(uuidA), "/", "onDelete", "archive"), nil, isKept},
		"retain":                  {inSubDir(provisioned(uuidA), "/", "onDelete", "retain"), nil, isErased},
		"retain in the handle":    {withHandle(inSubDir(provisioned(uuidA), "/"), "nas#export##"+pvA+"#retain"), nil, isErased},
		"retain in the attribute": {withHandle(inSubDir(provisioned(uuidA), "/", "onDelete", "retain"), "nas#export##"+pvA+"#"), nil, isKept},
		"a handle with a subDir":  {withHandle(inSubDir(provisioned(uuidA), "/"), "nas#export#a#"+pvA+"#"), nil, isErased},
		"a volume in that export": {inSubDir(provisioned(uuidA), pvA), inSubDir(bound, "/"), isErased},
	})
}

func TestOnlyTheLastVolumeOfAWholeExportIsReported(t *testing.T) {
	inWorld(t, func(w *world) {
		last := inSubDir(provisioned(uuidB), "/")
		w.add(inSubDir(provisioned(uuidA), "/"), inSubDir(provisioned(uuidB).Phase(corev1.VolumeBound), "/"))
		w.start()
		w.wantPV(pvA, false)
		w.wantEvents(0, "Warning")

		w.update(last)
		w.wantFate(last, isKept, "is a whole export")
		w.wantCalls(0)
	})
}

func TestDirectoryWithAVolumeInsideIsKept(t *testing.T) {
	outer := inSubDir(provisioned(uuidA), "k8s")
	inner := func() *fixture.PVBuilder { return provisioned(uuidB).Phase(corev1.VolumeBound) }
	rescued := released("pvc-1111").Phase(corev1.VolumeBound).Policy(reclaim)
	withoutAnnotation := inSubDir(inner(), "k8s/"+pvB)
	withoutAnnotation.Annotations = nil
	inFiler := func(b *fixture.PVBuilder, path string) *corev1.PersistentVolume {
		return withAttributes(b.Handle(path), "path", path)
	}
	runInsideCases(t, map[string]insideCase{
		"Bound":                   {outer, inSubDir(inner(), "k8s/"+pvB), isKept},
		"retained":                {outer, inSubDir(provisioned(uuidB).Policy(retain), "k8s/"+pvB), isKept},
		"Failed":                  {outer, inSubDir(inner().Phase(corev1.VolumeFailed), "k8s/"+pvB), isKept},
		"further down":            {outer, inSubDir(inner(), "k8s/a/b/"+pvB), isKept},
		"through a deeper share":  {outer, inSubDir(inner(), pvB, "share", "/export/k8s"), isKept},
		"with a shortened name":   {outer, inSubDir(rescued, "k8s/pvc-1111"), isKept},
		"without an annotation":   {outer, withoutAnnotation, isKept},
		"the outer one archives":  {inSubDir(provisioned(uuidA), "k8s", "onDelete", "archive"), inSubDir(inner(), "k8s/"+pvB), isKept},
		"SeaweedFS":               {inFiler(provisioned(uuidA), "/buckets"), inFiler(inner(), "/buckets/b"), isKept},
		"SeaweedFS, by parentDir": {inFiler(provisioned(uuidA), "/k8s"), withAttributes(inner().Handle("/k8s/"+pvB), "parentDir", "/k8s"), isKept},

		"nothing inside":        {outer, nil, isErased},
		"beside it":             {outer, inSubDir(inner(), "k8s2/"+pvB), isErased},
		"on another server":     {outer, inSubDir(inner(), "k8s/"+pvB, "server", "other"), isErased},
		"of another driver":     {outer, inSubDir(inner().ProvisionedBy("other.example.com"), "k8s/"+pvB), isErased},
		"the inner one":         {inSubDir(provisioned(uuidA), "k8s/"+pvA), inSubDir(inner(), "k8s"), isErased},
		"the outer one retains": {inSubDir(provisioned(uuidA), "k8s", "onDelete", "retain"), inSubDir(inner(), "k8s/"+pvB), isErased},
		"retain only in the handle": {
			withHandle(inSubDir(provisioned(uuidA), "k8s"), "nas#export#k8s#"+pvA+"#retain"), inSubDir(inner(), "k8s/"+pvB), isKept,
		},
	})
}

func TestInnerVolumeIsDeletedInItsOwnTime(t *testing.T) {
	inWorld(t, func(w *world) {
		outer := inSubDir(provisioned(uuidA), "k8s")
		inner := inSubDir(provisioned(uuidB).Annotation(wellknown.AnnDeleteDelay, "24h"), "k8s/"+pvB)
		w.add(outer, inner)
		w.start()
		w.wantFate(outer, isKept, pvB)

		w.pass(2 * day)
		w.wantCallsAt(day)
		w.wantPV(pvB, false)
	})
}

func TestReleasedInnerVolumeKeepsTheDirectoryUntilItsPVIsGone(t *testing.T) {
	inWorld(t, func(w *world) {
		outer := inSubDir(provisioned(uuidA), "k8s")
		w.script([]reply{{after: time.Second}})
		w.add(inSubDir(provisioned(uuidB), "k8s/"+pvB))
		w.start()
		w.add(outer)
		w.pass(time.Minute)
		w.wantFate(outer, isKept, pvB)
		w.wantCalls(1)
	})
}

func TestKeepingIsFinalAlthoughThePVCannotBeRemoved(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]insideCase{
		"an inner volume":   {volume: inSubDir(provisioned(uuidA), "k8s"), other: inSubDir(provisioned(uuidB).Policy(retain), "k8s/b")},
		"a hand-written PV": {volume: provisioned(uuidA).Obj(), other: withAttributes(byHand("static"), "shareName", pvA)},
		"a whole export":    {volume: inSubDir(provisioned(uuidA), "/"), other: inSubDir(provisioned(uuidB).Policy(retain), "b")},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				accept := w.refuse("delete", "persistentvolumes", errors.New("the API server is down"))
				w.add(tc.volume, tc.other)
				w.start()
				w.pass(time.Minute)
				w.remove(tc.other.Name)
				accept()
				w.pass(time.Hour)
				w.wantFate(tc.volume, isKept, "")
			})
		})
	}
}

func TestInnerVolumeCountsOnlyOnItsOwnNode(t *testing.T) {
	t.Parallel()
	for node, want := range map[string]fate{"here": isKept, "there": isErased} {
		t.Run(node, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.configure = func(s *kit.Setup) { s.Node = nodeHere() }
				outer := onlyOn("here", inSubDir(provisioned(uuidA), "k8s"))
				w.add(outer, onlyOn(node, inSubDir(provisioned(uuidB).Phase(corev1.VolumeBound), "k8s/"+pvB)))
				w.start()
				w.pass(time.Minute)
				w.wantFate(outer, want, pvB)
			})
		})
	}
}

func nodeHere() *kit.Node {
	return &kit.Node{Name: "here", Topology: &csi.Topology{Segments: map[string]string{"node": "here"}}}
}

func onlyOn(node string, pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
		MatchExpressions: []corev1.NodeSelectorRequirement{{Key: "node", Operator: corev1.NodeSelectorOpIn, Values: []string{node}}},
	}}}}
	return pv
}

func TestHandWrittenPVProtectsTheVolumeThatItLeadsInto(t *testing.T) {
	var (
		disk      = provisioned(uuidA).Obj()
		ceph      = provisioned(uuidA).Handle("0001-0009-rook-ceph-0000000000000001-" + uuidCeph).Obj()
		subvolume = "/volumes/csi/csi-vol-" + uuidCeph + "/" + uuidB
		own       = inSubDir(provisioned(uuidA), pvA)
		shortened = inSubDir(released("pvc-0b1c"), "pvc-0b1c")
	)
	share := func(b *fixture.PVBuilder) *corev1.PersistentVolume { return withAttributes(b, "shareName", pvA) }
	nfs := func(path string) *fixture.PVBuilder { return byHand("static").NFS("nas", path) }
	runInsideCases(t, map[string]insideCase{
		"CephFS":                      {ceph, withAttributes(byHand(pvA+"-staging1"), "rootPath", subvolume), isKept},
		"CephFS, Released":            {ceph, withAttributes(byHand("static").Phase(corev1.VolumeReleased), "rootPath", subvolume), isKept},
		"a copied annotation":         {ceph, withAttributes(byHand(pvA+"-staging1").ProvisionedBy(driverName), "rootPath", subvolume), isKept},
		"a renamed copy":              {ceph, withAttributes(byHand("staging-"+pvA).ProvisionedBy(driverName), "rootPath", subvolume), isKept},
		"subPath":                     {disk, withAttributes(byHand("static"), "subPath", pvA+"/logs"), isKept},
		"Azure":                       {disk, share(byHand("static")), isKept},
		"Azure, Released":             {disk, share(byHand("static").Phase(corev1.VolumeReleased)), isKept},
		"Azure, Failed":               {disk, share(byHand("static").Phase(corev1.VolumeFailed)), isKept},
		"Azure, by handle":            {disk, byHand("static").Handle("group#account#" + pvA + "#static").Obj(), isKept},
		"Azure, with a unique handle": {disk, share(byHand("static").Handle("group#account#" + pvA + "-ns2")), isKept},
		"Azure, a fixed share and a unique handle": {
			withAttributes(provisioned(uuidA).Handle("group#account#team#"+pvA), "shareName", "team"),
			withAttributes(byHand("static").Handle("group#account#team/logs-ns2"), "shareName", "team/logs"), isKept,
		},
		"the volume's PV was recreated": {
			inSubDir(released("restored"), pvA), nfs("/export/" + pvA + "/logs").Phase(corev1.VolumeReleased).Obj(), isKept,
		},
		"Trident":                {disk, nfs("/trident_" + strings.ReplaceAll(pvA, "-", "_")).Obj(), isKept},
		"Trident, Released":      {disk, nfs("/trident_" + strings.ReplaceAll(pvA, "-", "_")).Phase(corev1.VolumeReleased).Obj(), isKept},
		"nfs with an annotation": {disk, nfs("/"+pvA).Annotation(wellknown.AnnProvisionedBy, "example.com/nfs").Obj(), isKept},
		"on another server":      {own, nfs("").NFS("other", "/"+pvA+"/logs").Obj(), isKept},
		"nfs below it":           {shortened, nfs("/export/pvc-0b1c/logs").Obj(), isKept},
		"CSI below it":           {shortened, withAttributes(byHand("static"), "server", "nas", "share", "/export/pvc-0b1c/logs"), isKept},

		"Delete, Bound":                {disk, share(byHand("static").Policy(reclaim)), isWaiting},
		"Delete, Available":            {disk, share(byHand("static").Policy(reclaim).Phase(corev1.VolumeAvailable)), isWaiting},
		"Delete, with a unique handle": {disk, share(byHand("static").Policy(reclaim).Handle("group#account#" + pvA + "-ns2")), isWaiting},
		"nfs, Delete, Bound":           {own, nfs("/export/" + pvA + "/logs").Policy(reclaim).Obj(), isWaiting},

		"Delete, Failed":               {disk, share(byHand("static").Policy(reclaim).Phase(corev1.VolumeFailed)), isErased},
		"nfs, Delete, Failed":          {own, nfs("/export/" + pvA + "/logs").Policy(reclaim).Phase(corev1.VolumeFailed).Obj(), isErased},
		"nfs, Delete, Released":        {own, nfs("/export/" + pvA + "/logs").Policy(reclaim).Phase(corev1.VolumeReleased).Obj(), isErased},
		"the whole export":             {own, nfs("/export").Obj(), isErased},
		"another driver":               {disk, share(byHand("static").Driver("other.example.com")), isErased},
		"no dash before the UUID":      {disk, nfs("/backup/" + uuidA).Obj(), isErased},
		"more after the UUID":          {disk, nfs("/" + pvA + "-copy").Obj(), isErased},
		"the UUID of a pool":           {provisioned(uuidA).Handle("vol-1/pool-" + uuidB).Obj(), nfs("/pool-" + uuidB).Obj(), isErased},
		"the driver retains":           {inSubDir(provisioned(uuidA), pvA, "onDelete", "retain"), nfs("/export/" + pvA + "/logs").Obj(), isErased},
		"shortened, on another server": {shortened, nfs("").NFS("other", "/export/pvc-0b1c/logs").Obj(), isErased},
		"nfs below a path of SeaweedFS": {
			withAttributes(provisioned(uuidA).Handle("/buckets"), "path", "/buckets"), nfs("/buckets/a").Obj(), isErased,
		},
	})
}

func TestOnlyABoundPVProtectsAReusedDirectory(t *testing.T) {
	reused := inSubDir(provisioned(uuidA), "team")
	below := func() *fixture.PVBuilder { return byHand("static").NFS("nas", "/export/team/logs") }
	runInsideCases(t, map[string]insideCase{
		"Bound":             {reused, below().Obj(), isKept},
		"Bound with Delete": {reused, below().Policy(reclaim).Obj(), isWaiting},
		"at the same path":  {reused, below().NFS("nas", "/export/team").Obj(), isKept},
		"Released":          {reused, below().Phase(corev1.VolumeReleased).Obj(), isErased},
		"Available":         {reused, below().Phase(corev1.VolumeAvailable).Obj(), isErased},
		"on another server": {reused, below().NFS("other", "/export/team/logs").Obj(), isErased},
	})
}

func TestTenantHoldsNoVolumeByTheNameOfAPVC(t *testing.T) {
	victim := inSubDir(provisioned(uuidA), pvA)
	tenant := func() *fixture.PVBuilder { return provisioned(uuidB).Phase(corev1.VolumeBound).Policy(retain) }
	moved := func() *fixture.PVBuilder { return tenant().BoundTo(fixture.Claim(pvA).UID("of-the-next-claim").Obj()) }
	ofNFSProvisioner := func(b *fixture.PVBuilder) *corev1.PersistentVolume {
		return b.ProvisionedBy("example.com/nfs").NFS("nas", "/export/tenant-"+pvA).Obj()
	}
	runInsideCases(t, map[string]insideCase{
		"NFS":                        {victim, inSubDir(tenant(), "tenant/"+pvA), isErased},
		"NFS, moved":                 {victim, inSubDir(moved(), "tenant/"+pvA), isErased},
		"Azure, moved":               {provisioned(uuidA).Obj(), withAttributes(moved().Handle("g#a#"+pvA+"#"+pvB), "shareName", pvA), isErased},
		"another provisioner":        {victim, ofNFSProvisioner(tenant()), isErased},
		"another provisioner, moved": {victim, ofNFSProvisioner(moved()), isErased},
		// This is the price of keeping inner volumes. The tenant's own directory comes to no harm either.
		"the name of a top directory": {inSubDir(provisioned(uuidA), "team"), inSubDir(tenant(), "team/a"), isKept},
	})
}

func TestTenantHoldsNoVolumeThroughAShortenedName(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]fate{"pvc-1111": isErased, "pvc-copy": isKept} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.configure = func(s *kit.Setup) { s.Settings.VolumeNameUUIDLength = 4 }
				victim := inSubDir(provisioned(uuidA), pvA)
				w.add(victim, inSubDir(released(name).Phase(corev1.VolumeBound).Policy(retain), "tenant/"+pvA))
				w.start()
				w.wantFate(victim, want, name)
			})
		})
	}
}

func TestWaitForAHandWrittenPVEnds(t *testing.T) {
	t.Parallel()
	static := func() *fixture.PVBuilder { return byHand("static").Policy(reclaim).Handle("g#a#" + pvA) }
	for name, tc := range map[string]struct {
		change func(*world)
		want   fate
	}{
		"it is Failed":   {func(w *world) { w.update(static().Phase(corev1.VolumeFailed).Obj()) }, isErased},
		"it is gone":     {func(w *world) { w.remove("static") }, isErased},
		"it is released": {func(w *world) { w.update(static().Phase(corev1.VolumeReleased).Obj()) }, isErased},
		"it gets Retain": {func(w *world) { w.update(static().Policy(retain).Obj()) }, isKept},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				volume := provisioned(uuidA).Obj()
				w.add(volume, static().Obj())
				w.start()
				w.pass(time.Hour)
				w.wantFate(volume, isWaiting, "static")

				w.stop()
				w.events = nil
				w.start()
				w.pass(time.Hour)
				w.wantFate(volume, isWaiting, "static")

				tc.change(w)
				w.wantFate(volume, tc.want, "static")
			})
		})
	}
}

func TestHandWrittenPVInItsOwnDelay(t *testing.T) {
	t.Parallel()
	delayed := func() *fixture.PVBuilder {
		return byHand("static").Policy(reclaim).Handle("g#a#"+pvA).Phase(corev1.VolumeReleased).Annotation(wellknown.AnnDeleteDelay, "24h")
	}
	t.Run("it isn't rescued", func(t *testing.T) {
		inWorld(t, func(w *world) {
			w.add(provisioned(uuidA).Obj(), delayed().Obj())
			w.start()
			w.pass(2 * day)
			w.wantCallsAt(day, day)
		})
	})
	t.Run("it is reserved, and its phase lags", func(t *testing.T) {
		inWorld(t, func(w *world) {
			w.add(provisioned(uuidA).Obj(), delayed().Obj())
			w.start()
			w.pass(time.Hour)

			reserved := w.pv("static").DeepCopy()
			reserved.Spec.ClaimRef.UID = types.UID("")
			w.update(reserved)
			w.pass(2 * day)
			w.wantCalls(0)
		})
	})
}

func TestVolumesThatLeadIntoEachOtherAreBothDeleted(t *testing.T) {
	inWorld(t, func(w *world) {
		for own, other := range map[string]string{uuidA: uuidB, uuidB: uuidA} {
			w.add(withAttributes(byHand("static-"+own).Policy(reclaim).Phase(corev1.VolumeReleased), "subPath", "static-"+other))
		}
		w.start()
		w.pass(time.Minute)
		w.wantCallsAt(0, 0)
	})
}

func TestBriefLookIntoAVolumeDoesNotEndItsDelay(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = delayOfADay
		w.add(provisioned(uuidA).Obj())
		w.start()
		w.add(withAttributes(byHand("static"), "shareName", pvA))
		w.pass(time.Hour)
		w.remove("static")
		w.pass(2 * day)
		w.wantCallsAt(day)
		w.wantEvents(0, "Warning")
	})
}

func TestKeepingAParentReadsOnlyOneOfItsVolumes(t *testing.T) {
	inWorld(t, func(w *world) {
		for i := range 100 {
			name := fmt.Sprint("inner-", i)
			w.add(inSubDir(released(name).Phase(corev1.VolumeBound), "k8s/"+name))
		}
		outer := inSubDir(provisioned(uuidA), "k8s")
		w.add(outer)
		w.start()
		w.wantFate(outer, isKept, "inner-0")
		w.wantRequests(2, "get", "persistentvolumes")
	})
}

func TestOrdinaryVolumeOfEachFamilyNeedsNoFurtherRequest(t *testing.T) {
	t.Parallel()
	for name, describe := range map[string]func(b *fixture.PVBuilder, name, uuid string) *corev1.PersistentVolume{
		"a disk": func(b *fixture.PVBuilder, _, _ string) *corev1.PersistentVolume { return b.Obj() },
		"Ceph": func(b *fixture.PVBuilder, _, uuid string) *corev1.PersistentVolume {
			return b.Handle("0001-" + uuid).Obj()
		},
		"NFS": func(b *fixture.PVBuilder, name, _ string) *corev1.PersistentVolume { return inSubDir(b, "k8s/"+name) },
		"SMB": func(b *fixture.PVBuilder, name, _ string) *corev1.PersistentVolume {
			return withAttributes(b.Handle("nas/export#"+name+"##"), "source", "//nas/export", "subdir", name)
		},
		"Azure": func(b *fixture.PVBuilder, name, _ string) *corev1.PersistentVolume {
			return b.Handle("g#a#" + name + "###ns").Obj()
		},
		"SeaweedFS": func(b *fixture.PVBuilder, name, _ string) *corev1.PersistentVolume {
			return withAttributes(b.Handle("/buckets/"+name), "parentDir", "/buckets")
		},
		"CubeFS": func(b *fixture.PVBuilder, name, _ string) *corev1.PersistentVolume {
			return withAttributes(b.Handle(name), "volName", name, "masterAddr", "master")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				volume := describe(provisioned(uuidA), pvA, uuidA)
				w.add(volume, describe(provisioned(uuidB).Phase(corev1.VolumeBound), pvB, uuidB))
				w.start()
				w.wantFate(volume, isErased, "")

				var got []string
				for _, action := range w.client.Actions() {
					got = append(got, action.GetVerb()+" "+action.GetResource().Resource)
				}
				slices.Sort(got)
				want := []string{"delete persistentvolumes", "get persistentvolumeclaims", "get persistentvolumes", "patch persistentvolumes"}
				if !slices.Equal(got, want) {
					w.Errorf("requests %q, want %q", got, want)
				}
			})
		})
	}
}
