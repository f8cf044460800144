package deleted

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

func shieldedLate(w *world) { w.pv.Annotations = shield.Add(w.pv).AppliedTo(w.pv).Annotations }

func provenAtRelease(w *world) {
	w.pv.Annotations = shield.AddWithProof(w.pv).AppliedTo(w.pv).Annotations
}

// shieldLifted removes the shield and leaves the proof. The sidecar's last write of either has that age.
func shieldLifted(age time.Duration) change {
	return all(onVolume(wellknown.AnnProvisionedBy, driverName), func(w *world) {
		entry := metav1.ManagedFieldsEntry{Manager: shield.FieldManager, Time: &metav1.Time{Time: noon.Add(-age)}}
		entry.FieldsV1 = metav1.NewFieldsV1(`{"f:metadata":{"f:annotations":{"f:` + wellknown.AnnProvisionedBy + `":{}}}}`)
		w.pv.ManagedFields = append(w.pv.ManagedFields, entry)
	})
}

func owningToo(field string) func(*metav1.ManagedFieldsEntry) {
	return func(e *metav1.ManagedFieldsEntry) {
		e.FieldsV1 = metav1.NewFieldsV1(`{"f:spec":{"f:` + field + `":{},"f:persistentVolumeReclaimPolicy":{}}}`)
	}
}

// createdWithRetain gives the PV that age, and a Retain from its creation.
func createdWithRetain(manager string, age time.Duration) change {
	return all(retainedBy(manager, age, owningToo("accessModes")), func(w *world) { w.pv.CreationTimestamp.Time = noon.Add(-age) })
}

func withReceiptText(text string) change { return onVolume(wellknown.AnnUndeleted, text) }

const (
	intactReceipt   = `{"from":"data","safeUntil":"2030-01-02T12:30:00Z","intact":true}`
	unprovenReceipt = `{"from":"data","safeUntil":"2030-01-02T12:30:00Z"}`
)

// The volume was released an hour ago, and its class has a delay of a day. All forms of the command must
// agree, and so must the runs that have only the receipt.
func TestSafeNeedsProof(t *testing.T) {
	t.Parallel()
	const release, day, kubectl = time.Hour, 24 * time.Hour, "kubectl-patch"
	const isInDoubt = "exit 1 [^|]* | .* data may be gone: .*" // A restart words that as a refusal.
	ours, theirs := ourLeader, originalLeads(day)
	early, late := retainedBy(kubectl, release+time.Second), retainedBy(kubectl, time.Minute)
	applied := func(e *metav1.ManagedFieldsEntry) { e.Operation = metav1.ManagedFieldsOperationApply }
	undated := func(e *metav1.ManagedFieldsEntry) { e.Time = nil }
	recreatedPV := onVolume(wellknown.AnnFirstCreated, "2029-06-01T00:00:00Z")
	foreign := onVolume(wellknown.AnnProvisionedBy, "example.com/other")
	byHand := reservedFor("data")

	for name, tc := range map[string]struct {
		world change
		want  string
	}{
		"the proof and the shield":         {all(ours, provenAtRelease), isSafe},
		"the same under the original":      {all(theirs, provenAtRelease), isSafe},
		"the same beside a rival":          {all(ours, theirs, provenAtRelease, attached), isSafe},
		"the same without a sidecar":       {provenAtRelease, isSafe},
		"the same after the delay":         {all(ours, provenAtRelease, phase(corev1.VolumeReleased, 2*day)), isSafe},
		"the shield alone":                 {all(theirs, shieldedLate), isUnproven},
		"the shield, and a stamp":          {all(ours, provenAtRelease, sent(time.Minute)), isInDoubt},
		"the shield, and a stored doubt":   {all(ours, provenAtRelease, withReceiptText(`{"from":"data","releasedFrom":"gone"}`)), isInDoubt},
		"the proof alone":                  {all(ours, provenAtRelease, shieldLifted(release)), isUnproven},
		"the proof of another PV":          {all(ours, shieldedLate, onVolume(wellknown.AnnIntact, "other/gone")), isUnproven},
		"the proof of another PVC":         {all(ours, shieldedLate, onVolume(wellknown.AnnIntact, "uid-of-v/other")), isUnproven},
		"Retain under the shield":          {all(theirs, provenAtRelease, late), isSafe},
		"the same without the proof":       {all(theirs, shieldedLate, late), isUnproven},
		"Retain, and then no shield":       {all(theirs, provenAtRelease, late, shieldLifted(time.Minute)), isSafe},
		"no shield, and then Retain":       {all(ours, provenAtRelease, late, shieldLifted(time.Minute+time.Second)), isUnproven},
		"the same, and the original leads": {all(theirs, provenAtRelease, late, shieldLifted(time.Minute+time.Second)), isInDoubt},
		"Retain, and a pasted command":     {all(theirs, provenAtRelease, late, onVolume(wellknown.AnnProvisionedBy, driverName)), isUnproven},
		"a shield, and reserved manually":  {all(theirs, provenAtRelease, byHand), isUnproven},

		"Retain before the release":       {all(theirs, early), isSafe},
		"the same by a server-side apply": {all(theirs, retainedBy("flux", day, applied, owningToo("mountOptions"))), isSafe},
		"Retain while the phase lags":     {all(theirs, late, phase(corev1.VolumeBound, day)), isSafe},
		"an early Retain, and no date":    {all(ours, early, noReleaseTime), isUnproven},
		"an early Retain, and a new PV":   {all(ours, early, recreatedPV), isUnproven},
		"created with Retain":             {all(createdWithRetain("helm", day), noReleaseTime), isSafe},
		"the same, and reserved manually": {all(createdWithRetain("helm", day), byHand), isSafe},
		"recreated with Retain":           {all(createdWithRetain("kubectl-create", day), recreatedPV), isUnproven},
		"patched in its first second":     {all(retainedBy(kubectl, release), func(w *world) { w.pv.CreationTimestamp.Time = noon.Add(-release) }), isUnproven},
		"an apply has joined late Retain": {all(ours, retainedBy("flux", day, applied), late), isUnproven},
		"an entry without a time":         {all(ours, retainedBy(kubectl, day, undated)), isUnproven},

		"attached, with the finalizer": {all(theirs, noDelay, attached, pvFinalizer(attacher)), isSafe},
		"detached, with the finalizer": {all(ours, pvFinalizer(attacher)), isUnproven},

		"a receipt with the proof":        {all(ours, byHand, withReceiptText(intactReceipt)), isSafe},
		"the same, restored later":        {all(retained, byHand, withReceiptText(strings.Replace(intactReceipt, "T12", "T10", 1))), isUnproven},
		"the same of an earlier release":  {all(ours, late, withReceiptText(intactReceipt)), isUnproven},
		"the same, and a new proof":       {all(ours, provenAtRelease, withReceiptText(intactReceipt)), isSafe},
		"no proof at an earlier rescue":   {all(ours, provenAtRelease, withReceiptText(unprovenReceipt)), isUnproven},
		"the same under another name":     {all(ours, provenAtRelease, withReceiptText(`{"from":"other"}`)), isUnproven},
		"a receipt that cannot be parsed": {all(ours, provenAtRelease, withReceiptText("{")), isUnproven},

		// In these cases, a deletion may have begun without leaving a sign.
		"a delay after the release":         {ours, isUnproven},
		"Retain under another provisioner":  {all(ours, foreign, late), isUnproven},
		"Retain before a migration":         {all(ours, late), isUnproven},
		"Retain before the present leader":  {all(originalLeads(time.Second), late), isUnproven},
		"Retain in the second of release":   {all(theirs, retainedBy(kubectl, release)), isUnproven},
		"Retain by a server-side apply":     {all(theirs, retainedBy(kubectl, time.Minute, applied)), isUnproven},
		"Retain among other fields":         {all(theirs, retainedBy(kubectl, time.Minute, owningToo("mountOptions"))), isUnproven},
		"Retain without managedFields":      {all(theirs, retained), isUnproven},
		"Retain after a manual reservation": {all(ours, byHand, retainedBy(kubectl, time.Second)), isUnproven},
		"Retain after an earlier build":     {all(ours, byHand, withReceiptText(unprovenReceipt), retainedBy(kubectl, time.Second)), isUnproven},
		"a doubt, a PVC, and its deletion":  {all(ours, early, withReceiptText(`{"from":"data","to":"data"}`)), isUnproven},
		"attached, and a rival has gone":    {all(ours, noDelay, attached), isUnproven},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, runs := range [][]string{{"--dry-run=client", "", "", "--as-claim=look"}, {"--restart --dry-run=client", "--restart", ""}} {
				s := serve(t, tc.world)
				for _, flags := range runs {
					s.checkRun("undelete pv/v "+flags, tc.want)
					s.wantAdviceToCheck(tc.want == isUnproven)
				}
			}
		})
	}
}

// wantAdviceToCheck checks the last answer, as a table and as JSON.
func (s *served) wantAdviceToCheck(want bool) {
	s.t.Helper()
	table := onScreen(s.answer, false)
	encoded, err := json.Marshal(s.answer)
	s.check(err)
	if strings.Contains(table, checkFilesAdvice) != want || strings.Contains(string(encoded), `"checkFiles":true`) != want {
		s.t.Errorf("want the advice to check the files: %t, got:\n%s%s", want, table, encoded)
	}
	if want && strings.Contains(table+string(encoded), "safe") {
		s.t.Errorf("the data is called safe without proof:\n%s%s", table, encoded)
	}
}

func TestReceiptKeepsTheProof(t *testing.T) {
	t.Parallel()
	s := serve(t, all(ourLeader, provenAtRelease))
	s.checkRun("undelete data -n team", isSafe)
	golden.Compare(t, "testdata/receipt-intact.golden.json", s.receiptOn("v")+"\n")
}

// A PVC may be bound hours after the reservation, which must not look like a reservation after the delay.
func TestReceiptOfAShieldedVolumeLastsAsLongAsItsDelay(t *testing.T) {
	t.Parallel()
	s := serve(t, all(ourLeader, shieldedLate))
	s.checkRun("undelete data -n team", isUnproven)
	var written receipt
	s.check(json.Unmarshal([]byte(s.receiptOn("v")), &written))
	if want := noon.Add(23 * time.Hour); !written.SafeUntil.Equal(want) {
		t.Errorf("the receipt lasts until %s, want %s", written.SafeUntil, want)
	}
}

func TestProofLastsThroughARestart(t *testing.T) {
	t.Parallel()
	recreated := func(c change) change { return all(goneClaim("data"), c, boundAs("data", "new-data")) }
	for name, tc := range map[string]struct {
		world       change
		first, want string
	}{
		"the PVC has the volume":     {heldClaim("data"), "exit 1 retained.* | the data is safe, but .*", isSafe},
		"the same, once unproven":    {all(heldClaim("data"), withReceiptText(unprovenReceipt)), "exit 1 retained.* | the volume is protected now, but .*", isUnproven},
		"recreated, with the proof":  {recreated(provenAtRelease), isSafe, isSafe},
		"recreated, with the shield": {recreated(shieldedLate), isUnproven, isUnproven},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := serve(t, all(noVolumes, tc.world, pod("web", "data")))
			s.checkRun("undelete data -n team", tc.first)
			s.wantAdviceToCheck(tc.want == isUnproven)
			for range 2 {
				s.checkRun("undelete pv/old-data --restart", tc.want)
				s.wantAdviceToCheck(tc.want == isUnproven)
			}
			if got := s.claim("data").Spec.VolumeName; got != "old-data" {
				t.Errorf("the PVC has volume %s", got)
			}
		})
	}
}

// The PV got Retain and was released within one second, so only this run knows the order.
func TestRetainOfThisRunIsProof(t *testing.T) {
	t.Parallel()
	podStops := preceding(listOfPVs, 1, func(s *simulation) {
		edit(s, s.claim("data"), func(claim *corev1.PersistentVolumeClaim) { claim.Finalizers = nil })()
		s.settle()
	})
	s := serve(t, all(ourLeader, noDelay, boundTo("data"), deleting("data")), podStops)
	s.checkRun("undelete data -n team", isSafe)
	s.interferences = nil
	s.checkRun("undelete data -n team", isSafe)
}

// The steps that end a doubt delete the PVC, which the application may have used for months.
func TestRepairReportsNoOldDoubt(t *testing.T) {
	t.Parallel()
	for receipt, want := range map[string]string{"": isSafe, `{"from":"data","to":"look"}`: isUnproven} {
		s := serve(t, all(ourLeader, boundTo("look"), withReceiptText(receipt), sent(time.Minute), pvDeleted))
		for range 2 {
			s.checkRun("undelete pv/v", want)
			if output := oneLine(onScreen(s.answer, false)); strings.Contains(output, "delete PVC") || !strings.Contains(output, "is repaired") {
				t.Errorf("want a finished repair, got: %s", output)
			}
		}
	}
}
