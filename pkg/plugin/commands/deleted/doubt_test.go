package deleted

import (
	"strings"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

const (
	isSafe     = "exit 0 [^|]* | the [a-z ]*data is safe.*"
	isUnproven = "exit 0 [^|]* | the volume is protected now.*"
	isDoubted  = "exit 1 [^|]* | reserved, but the data may be gone: .*"
)

// retainedBy gives the PV Retain, with the entry of managedFields that such a write of that age leaves.
func retainedBy(manager string, age time.Duration, edits ...func(*metav1.ManagedFieldsEntry)) change {
	entry := metav1.ManagedFieldsEntry{
		Manager: manager, Operation: metav1.ManagedFieldsOperationUpdate, Time: &metav1.Time{Time: noon.Add(-age)},
		FieldsV1: metav1.NewFieldsV1(`{"f:spec":{"f:persistentVolumeReclaimPolicy":{}}}`),
	}
	for _, edit := range edits {
		edit(&entry)
	}
	return all(retained, func(w *world) { w.pv.ManagedFields = append(w.pv.ManagedFields, entry) })
}

// originalLeads adds a leader Lease that external-provisioner has held for that long.
func originalLeads(age time.Duration) change {
	return all(leaderLease("kube-system/old"), onLast(func(l *coordinationv1.Lease) {
		l.Spec.AcquireTime = &metav1.MicroTime{Time: noon.Add(-age)}
	}))
}

// The volume was released an hour ago. The second run no longer sees the time of the release.
func TestRetainThatCameLate(t *testing.T) {
	t.Parallel()
	const release, kubectl = time.Hour, "kubectl-patch"
	late, original := retainedBy(kubectl, time.Minute), originalLeads(24*time.Hour)
	originalPod := func(age time.Duration) change {
		return all(sidecarPod("storage/"+age.String()), originalImage, onLast(func(p *corev1.Pod) { p.CreationTimestamp.Time = noon.Add(-age) }))
	}
	stopped := func(age time.Duration) change {
		return onLast(func(l *coordinationv1.Lease) { l.Spec.RenewTime.Time = noon.Add(-age) })
	}
	applied := func(e *metav1.ManagedFieldsEntry) { e.Operation = metav1.ManagedFieldsOperationApply }
	withLabel := func(e *metav1.ManagedFieldsEntry) {
		e.FieldsV1 = metav1.NewFieldsV1(`{"f:metadata":{"f:labels":{"f:a":{}}},"f:spec":{"f:persistentVolumeReclaimPolicy":{}}}`)
	}
	doubtedReleaseFrom := func(uid string) change {
		return onVolume(wellknown.AnnUndeleted, `{"from":"data","releasedFrom":"`+uid+`"}`)
	}
	ownWrite, awaited := retainedBy(retainManager, time.Minute), all(attached, pvFinalizer(attacher))

	for name, tc := range map[string]struct {
		world change
		want  string
	}{
		"the original leads":               {all(original, late), isDoubted},
		"a second after the release":       {all(original, retainedBy(kubectl, release-time.Second)), isDoubted},
		"the original has no Lease":        {all(originalPod(time.Second), originalPod(time.Hour), late), isDoubted},
		"the original was stopped since":   {all(original, stopped(30*time.Minute), late), isDoubted},
		"the detach may not be awaited":    {all(original, late, attached), isDoubted},
		"our own write beside a rival":     {all(ourLeader, original, ownWrite, attached), isDoubted},
		"the same with a Terminating PV":   {all(ourLeader, original, ownWrite, attached, pvDeleted), isDoubted},
		"a doubt about this release":       {all(ourLeader, ownWrite, doubtedReleaseFrom("gone")), isDoubted},
		"a doubt about an earlier release": {all(ourLeader, ownWrite, doubtedReleaseFrom("earlier")), isUnproven},
		"before the release":               {all(original, retainedBy(kubectl, 2*release)), isSafe},
		"in the second of the release":     {all(original, retainedBy(kubectl, release)), isUnproven},
		"before a rollback":                {all(originalLeads(time.Second), late), isUnproven},
		"before a rollback without Leases": {all(originalPod(time.Second), late), isUnproven},
		"the original was stopped before":  {all(original, stopped(2*release), late), isUnproven},
		"csi-provisioner has kept it":      {all(ourLeader, late), isUnproven},
		"no sidecar is seen":               {late, isUnproven},
		"a server-side apply":              {all(original, retainedBy(kubectl, time.Minute, applied)), isUnproven},
		"the manager has other fields":     {all(original, retainedBy(kubectl, time.Minute, withLabel)), isUnproven},
		"managedFields were stripped":      {all(original, retained), isUnproven},
		"no time of release":               {all(original, late, noReleaseTime), isUnproven},
		"a static PV":                      {all(original, late, onVolume(wellknown.AnnProvisionedBy, "")), isUnproven},
		"the detach is awaited":            {all(original, late, awaited), isSafe},
		"our own write without a rival":    {all(original, ownWrite), isUnproven},
		"our own write before the rival":   {all(ourLeader, originalLeads(time.Second), ownWrite), isUnproven},
		"even a rival awaits the detach":   {all(ourLeader, original, ownWrite, awaited), isSafe},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := serve(t, all(noDelay, tc.world))
			s.checkRun("undelete data -n team", tc.want)
			s.checkRun("undelete data -n team", tc.want)
		})
	}
}

func (s *served) setRetain(name string) {
	edit(s.simulation, s.pv(name), func(pv *corev1.PersistentVolume) { retained(&world{pv: pv}) })()
}

func (s *served) receiptOn(name string) string { return s.pv(name).Annotations[wellknown.AnnUndeleted] }

// A restore gives the PV a new UID and a new time of its phase.
func TestReceiptDecidesAfterRetain(t *testing.T) {
	t.Parallel()
	const doubtful, dated = `{"from":"data"}`, `{"from":"data","safeUntil":"2029-01-01T00:00:00Z"}`
	restored := func(receipt string) change {
		return all(retainedBy("velero", time.Second), reservedFor("data"), onVolume(wellknown.AnnUndeleted, receipt))
	}
	for name, tc := range map[string]struct {
		world       change
		want        string
		keepsDoubts bool
	}{
		"a restored doubt":             {all(ourLeader, restored(doubtful)), isDoubted, true},
		"a restored deadline":          {all(originalLeads(time.Hour), restored(dated)), isUnproven, false},
		"an awaited attachment":        {all(ourLeader, restored(doubtful), attached), isUnproven, false},
		"an attachment beside a rival": {all(ourLeader, originalLeads(time.Hour), restored(doubtful), attached), isDoubted, true},
		"an attachment and a stamp":    {all(ourLeader, restored(doubtful), attached, sent(time.Hour)), isDoubted, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := serve(t, all(noDelay, tc.world))
			s.checkRun("undelete data -n team", tc.want)
			if got := s.receiptOn("v"); (got == doubtful) != tc.keepsDoubts {
				t.Errorf("the receipt is %s", got)
			}
		})
	}
}

// A deadline that doesn't cover the restore raises a doubt without Retain, but must not become a lasting one.
func TestRestoredDeadlineIsKept(t *testing.T) {
	t.Parallel()
	s := serve(t, all(ourLeader, reservedFor("data"), onVolume(wellknown.AnnUndeleted, `{"from":"data","safeUntil":"2029-01-01T00:00:00Z"}`)))
	s.checkRun("undelete data -n team", isDoubted)
	s.setRetain("v")
	s.checkRun("undelete data -n team", isUnproven)
}

func TestLateWriteLeavesALastingDoubt(t *testing.T) {
	t.Parallel()
	s := serve(t, all(ourLeader, phase(corev1.VolumeReleased, 24*time.Hour-10*time.Second)), func(_ *served, request string, nth int) error {
		if request == patchOfV && nth == 1 {
			time.Sleep(20 * time.Second)
		}
		return nil
	})
	s.checkRun("undelete data -n team", isDoubted)
	s.interferences = nil
	s.setRetain("v")
	s.checkRun("undelete data -n team", isDoubted)
}

// No form of the command may call the data safe once the volume has a claim again.
func TestDoubtOutlastsTheBinding(t *testing.T) {
	t.Parallel()
	bound := all(ourLeader, retained, boundTo("data"), onVolume(wellknown.AnnUndeleted, `{"from":"data","to":"data"}`))
	for _, command := range []string{"data", "data --restart", "pv/v"} {
		serve(t, bound).checkRun("undelete -n team "+command, isDoubted)
	}
	serve(t, all(bound, pvDeleted)).checkRun("undelete pv/v", isUnproven)
}

// The name has two volumes, so the first run only protects them.
func TestDoubtOutlastsARefusal(t *testing.T) {
	t.Parallel()
	detach := preceding(patchOfV, 1, func(s *simulation) { remove(s, s.world.attachments["v"][0]) })
	label := preceding(patchOfV, 2, func(s *simulation) {
		edit(s, s.pv("v"), func(pv *corev1.PersistentVolume) { pv.Labels = map[string]string{"tier": "gold"} })()
	})
	for name, tc := range map[string]struct {
		world         change
		interferences []interference
	}{
		"a late detach":               {all(), []interference{detach}},
		"a late detach, and a change": {all(), []interference{detach, label}},
		"a recreated PV with a stamp": {all(pvDeleted, sent(time.Minute)), nil},
		"a recreated PV with a rival": {all(pvDeleted, originalLeads(time.Hour)), nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := serve(t, all(ourLeader, noDelay, attached, tc.world, second), tc.interferences...)
			s.checkRun("undelete data -n team", `exit 1 refused\+Retain .*`)
			golden.Compare(t, "testdata/receipt-released.golden.json", s.receiptOn("v")+"\n")
			s.interferences = nil
			s.checkRun("undelete pv/v", isDoubted)
		})
	}
}

func TestDryRunOfARestartHasTheDoubtOfARealRun(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		world change
		want  string
	}{
		"no delay":          {noDelay, isDoubted},
		"reserved manually": {all(noDelay, reservedFor("data")), isDoubted},
		"in its delay":      {all(), isUnproven},
		"still attached":    {all(noDelay, attached), isUnproven},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			serve(t, all(ourLeader, tc.world)).checkRun("undelete data -n team --restart --dry-run=client", tc.want)
		})
	}
}

// failingBetween makes the requests of the name fail from the first number to the second.
func failingBetween(name string, first, last int) interference {
	return func(_ *served, request string, nth int) error {
		if request == name && first <= nth && nth <= last {
			return errUnavailable
		}
		return nil
	}
}

func TestAPIErrorDoesNotBlockARestartForGood(t *testing.T) {
	t.Parallel()
	const wholeRun, confirmation = 1000, "list volumeattachments of-old-data"
	onlyAttached := all(noDelay, attached)
	reservedInTime := all(reservedFor("data"), func(w *world) { w.pv.CreationTimestamp.Time = noon.Add(-3 * time.Hour) })
	for name, tc := range map[string]struct {
		world   change
		failure interference
		want    string
		// keepsAttachment lets the second run see the attachment.
		keepsAttachment bool
	}{
		"the class, briefly":               {all(), failingBetween(listOfClasses, 2, 4), isUnproven, false},
		"the class, for a whole run":       {all(), failingBetween(listOfClasses, 2, wholeRun), isDoubted, false},
		"the Leases, for a whole run":      {all(), failingBetween("list leases", 1, wholeRun), isDoubted, false},
		"the Leases of a manual one":       {reservedInTime, failingBetween("list leases", 1, wholeRun), isDoubted, false},
		"the attachments, briefly":         {onlyAttached, failingBetween("list volumeattachments", 1, 3), isUnproven, false},
		"the attachments, for a whole run": {onlyAttached, failingBetween("list volumeattachments", 1, wholeRun), isDoubted, true},
		"one attachment, briefly":          {onlyAttached, failingBetween(confirmation, 1, 3), isUnproven, false},
		"one attachment, for a whole run":  {onlyAttached, failingBetween(confirmation, 1, wholeRun), isDoubted, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := serve(t, all(ourLeader, noVolumes, goneClaim("data"), tc.world, boundAs("data", "new-data"), pod("web", "data")), tc.failure)
			detach := func() {
				for _, attachment := range s.world.attachments["old-data"] {
					remove(s.simulation, attachment)
				}
			}
			s.checkRun("undelete data -n team", tc.want)

			s.interferences = nil
			if tc.keepsAttachment {
				s.checkRun("undelete data -n team", isUnproven)
			}
			detach()
			s.checkRun("undelete data -n team --restart", "exit 0 bound.*")
		})
	}
}

// The release time in the receipt is only good for a delay that was running when the read failed.
func TestUnconfirmedReceipt(t *testing.T) {
	t.Parallel()
	setDelay := func(s *served, delay string) {
		s.interferences = nil
		edit(s.simulation, s.world.class.DeepCopy(), func(class *storagev1.StorageClass) {
			class.ResourceVersion, class.Annotations[wellknown.AnnDeleteDelay] = "", delay
		})()
	}

	s := serve(t, ourLeader, failing(listOfClasses, 2, errUnavailable))
	s.checkRun("undelete data -n team", isDoubted)
	golden.Compare(t, "testdata/receipt-unconfirmed.golden.json", s.receiptOn("v")+"\n")
	setDelay(s, "1m")
	s.setRetain("v")
	s.checkRun("undelete data -n team", isDoubted)

	s = serve(t, ourLeader, failing("list leases", 1, errUnavailable))
	s.checkRun("undelete data -n team", isDoubted)
	s.checkRun("undelete pv/v --as-claim=look", isDoubted)
	s.interferences = nil
	s.checkRun("undelete pv/v --as-claim=look", isUnproven)

	s = serve(t, all(ourLeader, onClass(wellknown.AnnDeleteDelay, "1m")), failing("list leases", 1, errUnavailable))
	s.checkRun("undelete data -n team", isDoubted)
	setDelay(s, "24h")
	s.checkRun("undelete data -n team", isDoubted)
}

// Without Retain, deleting the PVC could erase the files that the user has just found.
func TestEndOfADoubtIsAdvisedOnlyWithRetain(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		world change
		claim string
		want  bool
	}{
		"with Retain":        {all(retained, sent(time.Minute)), "look", true},
		"without Retain":     {noDelay, "look", false},
		"under its own name": {all(retained, sent(time.Minute)), "data", false},
		"without a doubt":    {retained, "look", false},
		"on a lost node":     {all(retained, onLostNode), "look", false},
	} {
		s := serve(t, all(ourLeader, tc.world))
		for range 2 {
			s.run("undelete pv/v --as-claim=" + tc.claim)
			if output := oneLine(onScreen(s.answer, false)); strings.Contains(output, "delete PVC") != tc.want {
				t.Errorf("%s: want the advice to delete the PVC: %t, got: %s", name, tc.want, output)
			}
		}
	}
}
