package e2e

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// contradictionsOfDeleted compares deleted with undelete, status, explain and the sidecar's events.
func (d *diagnosis) contradictionsOfDeleted(unless func(holds bool, format string, args ...any)) {
	pending := map[string]int{}
	for _, v := range d.deleted.Volumes {
		result, isKept := d.undeleted[v.Volume], v.Deletion == "retained" || v.Deletion == "reserved" || v.Deletion == "terminating"
		if !isKept {
			pending[v.Driver]++
		}
		switch v.Deletion {
		case "scheduled", "retained":
			unless(result.Success, "deleted says %+v, undelete %+v", v, result)
		case "due", "begun":
			unless(!result.Success, "deleted says %+v, undelete %+v", v, result)
		}
		if fate, isHeld := strings.CutPrefix(v.Cause, "when the pods of the PVC stop, "); isHeld {
			warnings := strings.Join(d.driver(v.Driver).Warnings, "\n")
			unless(strings.Contains(warnings, v.Namespace+"/"+v.Claim+" stop, "+fate), "deleted says %+v, status %q", v, warnings)
		}
		if v.Deletion != "scheduled" {
			continue
		}
		explained, cause := d.explainedVolumes[v.Volume], d.driver(v.Driver).causeOf("pv/"+v.Volume)
		_, wait := d.sidecarsWords(explained)
		unless(explained.StatusCause == v.Cause, "deleted says %q, explain %q", v.Cause, explained.Summary)
		unless(cause.Cause == "" || cause.Cause == v.Cause, "deleted says %q, status %q", v.Cause, cause.Cause)
		unless(strings.Contains(wait, v.DeleteAt), "deleted says %s, the sidecar %q", v.DeleteAt, wait)
	}
	for _, driver := range d.status.Drivers {
		unless(pending[driver.Name] == driver.Deletions.Count, "%s: status has %d deletions, deleted %d", driver.Name, driver.Deletions.Count, pending[driver.Name])
	}
}

// arrangeDeletedClaims releases a volume with a delay, one with Retain, and one whose delay external-provisioner ignores.
// Pods hold two more PVCs with a delay, one of whose volumes belongs to another provisioner.
func arrangeDeletedClaims(m *mixedCluster) func(*testing.T, *diagnosis) {
	delayed := func() *fixture.ClassBuilder {
		return fixture.Class("undoable").Annotation(wellknown.AnnDeleteDelay, "3d").Annotation(wellknown.AnnRebind, "always")
	}
	waiting := m.releaseNew("undoable", m.Class(m.t, delayed()))
	m.awaitPromise(waiting.Name, 72*time.Hour)
	retained := m.releaseNew("kept", m.Class(m.t, fixture.Class("kept").Policy(corev1.PersistentVolumeReclaimRetain)))

	held, _ := m.deleteUnderPod("held", waiting.Spec.StorageClassName)
	foreign, _ := m.deleteUnderPod("held-elsewhere", waiting.Spec.StorageClassName)
	pvs := m.Client.CoreV1().PersistentVolumes()
	if err := cluster.Modify(m.t.Context(), foreign.Name, pvs.Get, pvs.Update, func(pv *corev1.PersistentVolume) {
		pv.Annotations[wellknown.AnnProvisionedBy] = "other.example.com"
	}); err != nil {
		m.t.Fatal(err)
	}

	in := m.another("rolled-back.csi.example.com", originalImage, sidecar.AccountName)
	in.lead(in.Driver.Name(), controllerPod, 0)
	ignored := cluster.Create(m.t, m.Client.CoreV1().PersistentVolumes().Create, fixture.PV("rolled-back").
		ProvisionedBy(in.Driver.Name()).Class(in.Class(m.t, delayed())).Annotation(wellknown.AnnDeleteDelay, "72h").
		BoundTo(fixture.Claim("gone").Namespace(in.Namespace).UID("gone").Obj()).Obj())
	m.awaitPV(ignored.Name, "is released", isReleased)
	return func(t *testing.T, d *diagnosis) {
		got := map[string]string{}
		for _, v := range d.deleted.Volumes {
			got[v.Volume] = v.Deletion + ", rebinds: " + v.Rebinds
		}
		for pv, want := range map[string]string{waiting.Name: "scheduled, rebinds: yes", retained.Name: "retained, rebinds: no", ignored.Name: "due, rebinds: no"} {
			expect(t, got[pv] == want, want, got[pv])
		}
		for _, v := range d.deleted.Volumes {
			want := map[string]string{held.Name: "kept for 72h", foreign.Name: "may be erased immediately"}[v.Volume]
			expect(t, strings.Contains(v.Cause, want), want, v)
		}
		expect(t, strings.Contains(d.undeleted[ignored.Name].Doubt, "external-provisioner"), "a doubt that names the program", d.undeleted[ignored.Name])
	}
}
