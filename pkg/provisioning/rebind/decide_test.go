package rebind

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

var released = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// recreated returns a claim that came a minute after the release of a volume with a delay of an hour.
func recreated() (BindingFacts, *corev1.PersistentVolume) {
	pv := fixture.PV("old").ProvisionedBy("d").Class("c").Annotation(wellknown.AnnDeleteDelay, "1h").
		BoundTo(fixture.Claim("data").UID("earlier").Obj()).Phase(corev1.VolumeReleased).Obj()
	pv.ResourceVersion, pv.CreationTimestamp.Time = "7", released.Add(-time.Hour)
	pv.Status.LastPhaseTransitionTime = &metav1.Time{Time: released}
	f := BindingFacts{
		Settings: provisioning.Settings{Driver: "d"}, Claim: fixture.Claim("data").UID("new").Class("c").For("d").Obj(),
		Class: fixture.Class("c").Provisioner("d").Annotation(wellknown.AnnRebind, SameNamespace).Obj(),
	}
	f.Claim.CreationTimestamp.Time, f.NamespaceCreated = released.Add(time.Minute), pv.CreationTimestamp.Time
	return f, pv
}

func TestDecide(t *testing.T) {
	t.Parallel()
	type pv = corev1.PersistentVolume
	late := func(f *BindingFacts) { f.Claim.CreationTimestamp.Time = released.Add(time.Hour) }
	for name, tc := range map[string]struct {
		change func(*BindingFacts, *pv)
		want   Action
		reason Reason
		holds  bool
	}{
		"in time":       {func(*BindingFacts, *pv) {}, Bind, 0, true},
		"late":          {func(f *BindingFacts, _ *pv) { late(f) }, Provision, TooLate, false},
		"late, Retain":  {func(f *BindingFacts, v *pv) { late(f); v.Spec.PersistentVolumeReclaimPolicy = "Retain" }, Bind, 0, true},
		"late, Bound":   {func(f *BindingFacts, v *pv) { late(f); v.Status.Phase = corev1.VolumeBound }, AwaitRelease, 0, true},
		"invalid delay": {func(f *BindingFacts, v *pv) { late(f); v.Annotations[wellknown.AnnDeleteDelay] = "x" }, Bind, 0, true},
		"no delay":      {func(_ *BindingFacts, v *pv) { delete(v.Annotations, wellknown.AnnDeleteDelay) }, Provision, Unprotected, false},
		"has the UID":   {func(f *BindingFacts, v *pv) { late(f); v.Spec.ClaimRef.UID = "new" }, AwaitBinding, 0, false},
		"reserved":      {func(_ *BindingFacts, v *pv) { v.Spec.ClaimRef.UID = "" }, AwaitBinding, 0, true},
		"marked":        {func(_ *BindingFacts, v *pv) { v.Annotations[wellknown.AnnDeletionBegun] = "earlier" }, Provision, BeingDeleted, false},
		"stale mark":    {func(_ *BindingFacts, v *pv) { v.Annotations[wellknown.AnnDeletionBegun] = "first" }, Bind, 0, true},
		"terminating":   {func(_ *BindingFacts, v *pv) { v.DeletionTimestamp = &metav1.Time{} }, Provision, BeingDeleted, false},
		"new namespace": {func(f *BindingFacts, _ *pv) { f.NamespaceCreated = released.Add(time.Second) }, Provision, OlderThanNamespace, false},
		"always": {func(f *BindingFacts, _ *pv) {
			f.NamespaceCreated, f.Class.Annotations[wellknown.AnnRebind] = released, Always
		}, Bind, 0, true},
		"class false": {func(f *BindingFacts, _ *pv) { f.Class.Annotations[wellknown.AnnRebind] = Never }, Provision, 0, false},
		"class FALSE": {func(f *BindingFacts, _ *pv) { f.Class.Annotations[wellknown.AnnRebind] = "FALSE" }, Provision, 0, false},
		"class True": {func(f *BindingFacts, _ *pv) {
			f.NamespaceCreated, f.Class.Annotations[wellknown.AnnRebind] = released.Add(time.Second), "True"
		}, Provision, OlderThanNamespace, false},
		"used since":    {func(f *BindingFacts, _ *pv) { f.NamespaceCreated = released }, AwaitUser, 0, true},
		"no handover":   {func(f *BindingFacts, _ *pv) { f.Claim.Annotations = nil }, AwaitHandover, 0, true},
		"temporary":     {func(_ *BindingFacts, v *pv) { v.Annotations[wellknown.AnnTemporary] = "earlier" }, Provision, Unprotected, false},
		"class typo":    {func(f *BindingFacts, _ *pv) { f.Class.Annotations[wellknown.AnnRebind] = "yes" }, AwaitUser, 0, true},
		"class missing": {func(f *BindingFacts, _ *pv) { f.Class = nil }, Provision, 0, true},
		"claim false":   {func(f *BindingFacts, _ *pv) { f.Claim.Annotations[wellknown.AnnRebind] = Never }, Provision, ClaimOptsOut, false},
		"claim typo":    {func(f *BindingFacts, _ *pv) { f.Claim.Annotations[wellknown.AnnRebind] = "no" }, AwaitUser, 0, true},
		"volume false":  {func(_ *BindingFacts, v *pv) { v.Annotations[wellknown.AnnRebind] = Never }, Provision, VolumeOptsOut, false},
		"selector":      {func(f *BindingFacts, _ *pv) { f.Claim.Spec.Selector = &metav1.LabelSelector{} }, Provision, HasOwnVolume, false},
		"operation":     {func(f *BindingFacts, _ *pv) { f.HasOperation = true }, Provision, 0, false},
		"other driver":  {func(_ *BindingFacts, v *pv) { v.Spec.CSI.Driver = "other" }, Provision, 0, false},
		"other name":    {func(_ *BindingFacts, v *pv) { v.Spec.ClaimRef.Namespace = "other" }, Provision, 0, false},
		"attributes":    {func(f *BindingFacts, _ *pv) { f.Claim.Spec.VolumeAttributesClassName = new("fast") }, AwaitUser, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, pv := recreated()
			tc.change(&f, pv)
			f.Volumes = []PVWithDelay{VolumeOf(f.Settings, pv, f.Class, released.Add(48*time.Hour))}
			d := Decide(f)
			var reason Reason
			if len(d.PassedOver) > 0 {
				reason = d.PassedOver[0].Reason
			}
			if holds := MayGet(f, f.Volumes[0]); d.Action != tc.want || reason != tc.reason || holds != tc.holds || d.NeedsNamespace {
				t.Errorf("got %+v, reason %d, holds %t; want %d, %d, %t", d, reason, holds, tc.want, tc.reason, tc.holds)
			}
		})
	}
}

func TestMarkKeepsItsFormat(t *testing.T) {
	t.Parallel()
	stored, err := os.ReadFile("testdata/v1-mark.json")
	if err != nil {
		t.Fatal(err)
	}
	_, pv := recreated()
	if written, err := json.Marshal(MarkPatch(pv)); err != nil || string(written) != strings.TrimSpace(string(stored)) {
		t.Errorf("the mark is written as %s, %v; want %s", written, err, stored)
	}
	if err := json.Unmarshal(stored, pv); err != nil || !DeletionBegun(pv) {
		t.Errorf("the stored mark is not recognized: %v, %v", pv.Annotations, err)
	}
}

func decideAbout(f BindingFacts, pvs ...*corev1.PersistentVolume) Decision {
	for _, pv := range pvs {
		f.Volumes = append(f.Volumes, VolumeOf(f.Settings, pv, f.Class, released))
	}
	return Decide(f)
}

func TestNamingAVolumeGivesNoRightToIt(t *testing.T) {
	t.Parallel()
	type pv = corev1.PersistentVolume
	for name, tc := range map[string]struct {
		change func(*BindingFacts, *pv)
		want   Action
	}{
		"a candidate":     {func(*BindingFacts, *pv) {}, Bind},
		"reserved":        {func(_ *BindingFacts, v *pv) { v.Spec.ClaimRef.UID = "" }, Provision},
		"reserved, Lost":  {func(f *BindingFacts, v *pv) { v.Spec.ClaimRef.UID, f.Claim.Status.Phase = "", corev1.ClaimLost }, Bind},
		"other name":      {func(f *BindingFacts, _ *pv) { f.Claim.Name = "other" }, Provision},
		"other namespace": {func(f *BindingFacts, _ *pv) { f.Claim.Namespace = "other" }, Provision},
		"other class":     {func(_ *BindingFacts, v *pv) { v.Spec.StorageClassName = "other" }, Provision},
		"other tenant":    {func(f *BindingFacts, _ *pv) { f.NamespaceCreated = released.Add(time.Second) }, AwaitUser},
		"used since":      {func(f *BindingFacts, _ *pv) { f.NamespaceCreated = released }, AwaitUser},
		"late":            {func(f *BindingFacts, _ *pv) { f.Claim.CreationTimestamp.Time = released.Add(time.Hour) }, AwaitUser},
		"misfit":          {func(_ *BindingFacts, v *pv) { v.Spec.Capacity = nil }, AwaitUser},
		"marked":          {func(_ *BindingFacts, v *pv) { v.Annotations[wellknown.AnnDeletionBegun] = "earlier" }, AwaitUser},
		"claim false":     {func(f *BindingFacts, _ *pv) { f.Claim.Annotations[wellknown.AnnRebind] = Never }, AwaitUser},
		"volume false":    {func(_ *BindingFacts, v *pv) { v.Annotations[wellknown.AnnRebind] = Never }, AwaitUser},
	} {
		f, pv := recreated()
		f.Claim.Spec.VolumeName = pv.Name
		tc.change(&f, pv)
		if d := decideAbout(f, pv); d.Action != tc.want || d.Cause != nil && strings.Contains(d.Cause.Error(), "new, empty") {
			t.Errorf("%s: action %d, %v; want %d and no promise of a new volume", name, d.Action, d.Cause, tc.want)
		}
	}
}

func TestRescuedVolumeIsNotGivenBackToItsLostClaim(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		phase corev1.PersistentVolumePhase
		// since is the time from the creation of the claim to the change of the phase.
		since time.Duration
		want  Action
	}{
		"just reserved":                 {corev1.VolumeBound, 0, Provision},
		"reserved under the claim":      {corev1.VolumeAvailable, time.Second, Provision},
		"reserved before a saved claim": {corev1.VolumeAvailable, 0, Bind},
	} {
		f, pv := recreated()
		f.Claim.Spec.VolumeName, f.Claim.Status.Phase = pv.Name, corev1.ClaimLost
		pv.Spec.ClaimRef.UID, pv.Spec.PersistentVolumeReclaimPolicy = "", corev1.PersistentVolumeReclaimRetain
		pv.Status = corev1.PersistentVolumeStatus{Phase: tc.phase, LastPhaseTransitionTime: &metav1.Time{Time: f.Claim.CreationTimestamp.Add(tc.since)}}
		if d := decideAbout(f, pv); d.Action != tc.want {
			t.Errorf("%s: action %d, want %d", name, d.Action, tc.want)
		}
	}
}

func TestMisfitTellsHowToKeepTheDataFirst(t *testing.T) {
	t.Parallel()
	f, pv := recreated()
	pv.Spec.Capacity = nil
	first, _, _ := strings.Cut(decideAbout(f, pv).Cause.Error(), "recreate the PVC")
	if !strings.Contains(first, "2030-01-01T01:00:00Z") || !strings.Contains(first, "Policy: Retain") {
		t.Errorf("the Warning begins with %q", first)
	}
	pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	if warning := decideAbout(f, pv).Cause.Error(); strings.Contains(warning, "delay") || strings.Contains(warning, "Retain") {
		t.Errorf("with Retain the Warning is %q", warning)
	}
}

func TestOptOutKeepsItsFormats(t *testing.T) {
	t.Parallel()
	for file, lasts := range map[string]bool{"testdata/v1-opt-out.json": true, "testdata/v2-opt-out.json": false} {
		stored, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		_, pv := recreated()
		if written, err := json.Marshal(OptOutPatch(pv)); !lasts && string(written) != strings.TrimSpace(string(stored)) {
			t.Errorf("the opt-out is written as %s, %v; want %s", written, err, stored)
		}
		if err := json.Unmarshal(stored, pv); err != nil {
			t.Fatal(err)
		}
		pv.Status.Phase = corev1.VolumeBound // The copy can come before the release.
		if _, stale := StaleOptOutPatch(pv); stale || !Excluded(pv) {
			t.Errorf("%s does not count", file)
		}
		pv.Spec.ClaimRef.UID = "restored"
		if _, stale := StaleOptOutPatch(pv); stale == lasts || Excluded(pv) != lasts {
			t.Errorf("%s, bound again: removed %t, counts %t", file, stale, Excluded(pv))
		}
	}
}

func TestWaitingClaimIsToldOfTheVolumeThatWasReleasedLast(t *testing.T) {
	t.Parallel()
	f, old := recreated()
	last := old.DeepCopy()
	last.Name, last.CreationTimestamp.Time, last.Status.LastPhaseTransitionTime.Time = "the-last", released, released.Add(time.Second)
	for _, f.NamespaceCreated = range []time.Time{f.NamespaceCreated, released} {
		if warning := decideAbout(f, old, old, old, old, last).Cause.Error(); !strings.Contains(warning, last.Name) {
			t.Errorf("the Warning is %q", warning)
		}
	}
}
