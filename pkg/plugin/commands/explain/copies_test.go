package explain

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// These tests have the wording, and the states that a control plane shows only briefly.
// TestAdviceForACopyKeepsTheData in test/e2e follows the advice in all ordinary states.

const (
	copyAlarm    = `can erase|is erased`
	recreateCopy = `recreated without|Deleting the copy does not affect`
)

// copied adds the Lost PVC shop/copy, which names the volume of shop/data.
func copied(changes ...func(*scene, *corev1.PersistentVolumeClaim)) func(*scene) {
	return func(s *scene) {
		claim := put(s, "persistentvolumeclaims", shopClaim("copy").Bound("pv-data").Obj())
		claim.Status.Phase = corev1.ClaimLost
		for _, change := range changes {
			change(s, claim)
		}
	}
}

func whilePending(_ *scene, claim *corev1.PersistentVolumeClaim) {
	claim.Status.Phase = corev1.ClaimPending
}

func whileTerminating(s *scene, claim *corev1.PersistentVolumeClaim) {
	claim.DeletionTimestamp = new(hoursAgo(1))
	claim.Finalizers = []string{waits.FinalizerInUse}
	s.addPod("new", "node-a", claim.Name)
}

func underOldName(_ *scene, claim *corev1.PersistentVolumeClaim) { claim.Name = "data" }

func originalDeleted(s *scene) { s.claim.DeletionTimestamp = new(hoursAgo(1)) }

func originalElsewhere(s *scene) {
	s.claim.Namespace = "other"
	s.pod.Namespace = "other"
	s.pv.Spec.ClaimRef.Namespace = "other"
}

func TestCopyOfALivingPVC(t *testing.T) {
	t.Parallel()
	const remedy = "recreated without .* a new, empty volume. Deleting the copy does not affect .*as long as that PVC is not deleted"
	reserved := func(s *scene) {
		released(s)
		s.pv.Spec.ClaimRef.UID = ""
		s.pv.Status.Phase = corev1.VolumeAvailable
	}
	rescued := func(s *scene) { metav1.SetMetaDataAnnotation(&s.pv.ObjectMeta, wellknown.AnnUndeleted, "{}") }

	expectAnswersForCopy(t, map[string]trouble{
		"Lost":                 {steps: steps{copied()}, explains: remedy, shows: remedy, neverSays: copyAlarm},
		"Pending":              {steps: steps{copied(whilePending)}, explains: "is reserved for PVC shop/data$", neverSays: copyAlarm},
		"Terminating":          {steps: steps{copied(whileTerminating)}, explains: "used by pod new", neverSays: copyAlarm + "|undelete"},
		"in another namespace": {steps: steps{originalElsewhere, copied()}, explains: remedy, neverSays: copyAlarm},
		"a reserved volume":    {steps: steps{reserved, copied()}, explains: "a new, empty volume", neverSays: copyAlarm + "|--as-claim"},
		"a rescued volume": {
			steps:     steps{reserved, rescued, copied()},
			explains:  "undelete -n shop pv/pv-data --as-claim copy",
			shows:     "--as-claim copy",
			neverSays: copyAlarm + "|" + recreateCopy,
		},
	})
}

func TestCopyMayBeAllThatKeepsAVolume(t *testing.T) {
	t.Parallel()
	const (
		toExplain  = "can erase the data.*explain pv/pv-data"
		toUndelete = "can erase the data.*undelete pv/pv-data"
		toRetain   = "can erase the data.*kubectl patch pv pv-data .*Retain"
	)
	notReleasedYet := func(s *scene) { s.pv.Status.Phase = corev1.VolumeBound }
	replaced := func(s *scene) { s.claim.UID = "successor" }
	namespaceDeleted := func(s *scene) { s.fixedCluster["namespaces"][0].SetDeletionTimestamp(new(hoursAgo(1))) }
	ofDriver := func(name string) func(*scene) {
		return func(s *scene) { s.pv.Spec.CSI.Driver = name }
	}
	ofMayastor := ofDriver("io.openebs.csi-mayastor")
	ofCarina := ofDriver("carina.storage.io")

	troubles := map[string]trouble{
		"the original is gone":             {steps: steps{released, copied()}, explains: "deleting this PVC " + toExplain},
		"the copy is Pending":              {steps: steps{released, copied(whilePending)}, explains: toExplain},
		"the PV is not Released yet":       {steps: steps{released, notReleasedYet, copied()}, explains: toExplain},
		"the original was replaced":        {steps: steps{replaced, copied()}, explains: toExplain},
		"the original is Terminating":      {steps: steps{originalDeleted, copied()}, explains: toUndelete},
		"the namespace is Terminating":     {steps: steps{namespaceDeleted, copied()}, explains: toUndelete},
		"the copy has the old name":        {steps: steps{released, copied(underOldName)}, args: "shop/data", explains: toUndelete},
		"the copy is Terminating":          {steps: steps{released, copied(whileTerminating)}, explains: toRetain},
		"both are Terminating":             {steps: steps{originalDeleted, copied(whileTerminating)}, explains: toRetain},
		"Released in another namespace":    {steps: steps{originalElsewhere, released, copied()}, explains: "another namespace.*" + toExplain + ".*If it has none.*Retain"},
		"Terminating in another namespace": {steps: steps{originalElsewhere, originalDeleted, copied()}, explains: "another namespace.*" + toUndelete},
		"the PV is deleted too":            {steps: steps{released, pvDeleted, copied()}, explains: toExplain},
		"undelete would refuse the PV":     {steps: steps{released, pvDeleted, copied(underOldName)}, args: "shop/data", explains: toExplain},
		"Retain would remove the PV":       {steps: steps{released, pvDeleted, copied(whileTerminating)}, explains: "save its manifest.*Then keep the data with kubectl patch"},
		"Retain would erase the data":      {steps: steps{released, pvDeleted, ofCarina, copied(whileTerminating)}, explains: "can erase the data.*Carina erases"},
		"Retain would not help":            {steps: steps{originalDeleted, pvDeleted, ofMayastor, copied(whileTerminating)}, explains: toUndelete},
	}
	for name, tc := range troubles {
		tc.shows = tc.explains
		tc.neverSays = recreateCopy
		troubles[name] = tc
	}
	expectAnswersForCopy(t, troubles)
}

func TestCopyOfARetainedVolume(t *testing.T) {
	t.Parallel()
	const bind = `is allowed to have the data, bind the two with kubectl patch pv pv-data .*value: 'copy'`
	deletionBegun := func(s *scene) {
		metav1.SetMetaDataAnnotation(&s.pv.ObjectMeta, wellknown.AnnDeletionBegun, string(s.pv.Spec.ClaimRef.UID))
	}
	restored := func(_ *scene, claim *corev1.PersistentVolumeClaim) {
		claim.Labels = map[string]string{"velero.io/restore-name": "nightly"}
	}

	troubles := map[string]trouble{
		"the original is gone":        {steps: steps{released, copied()}, explains: bind},
		"in another namespace":        {steps: steps{originalElsewhere, released, copied()}, explains: bind},
		"restored by Velero":          {steps: steps{released, copied(restored)}, explains: "would overwrite the data. If this PVC " + bind},
		"the PV is Terminating":       {steps: steps{released, pvDeleted, copied()}, explains: "save its manifest.*get pv pv-data -o yaml"},
		"its deletion has begun":      {steps: steps{released, deletionBegun, copied()}, explains: "check its files. If this PVC " + bind},
		"DeleteVolume was sent":       {steps: steps{released, stamped(0), copied()}, explains: "check its files. If this PVC " + bind},
		"the original is Terminating": {steps: steps{originalDeleted, copied()}, explains: "undelete pv/pv-data"},
		"the copy has the old name":   {steps: steps{released, copied(underOldName)}, args: "shop/data", explains: "undelete pv/pv-data"},
		"the copy is Terminating":     {steps: steps{released, copied(whileTerminating)}, explains: "undelete pv/pv-data"},
	}
	for name, tc := range troubles {
		tc.steps = slices.Concat(steps{retained}, tc.steps)
		tc.shows = tc.explains
		tc.neverSays = copyAlarm + "|" + recreateCopy
		troubles[name] = tc
	}
	expectAnswersForCopy(t, troubles)
}

func TestTenantIsWarnedOfDeletingACopy(t *testing.T) {
	t.Parallel()
	const warning = "If the volume is that of a deleted PVC, removing this PVC can erase the data.*explain -n shop copy"
	const args = "shop/copy --as=tenant"
	expectAnswersForCopy(t, map[string]trouble{
		"Lost":        {steps: steps{copied()}, args: args, explains: warning, status: StatusUnknown},
		"Pending":     {steps: steps{copied(whilePending)}, args: args, explains: warning, status: StatusUnknown},
		"Terminating": {steps: steps{copied(whileTerminating)}, args: args, explains: warning, status: StatusBlocked},
		"a deleted PVC that is Bound": {
			steps:     steps{originalDeleted},
			args:      "shop/data --as=tenant",
			explains:  "undelete data -n shop",
			neverSays: "that of a deleted PVC",
		},
	})
}

func TestVolumeThatACopyKeeps(t *testing.T) {
	t.Parallel()
	sidecarDown := func(s *scene) {
		delete(s.fixedCluster, "leases")
		delete(s.fixedCluster, "pods")
		put(s, "csinodes", fixture.CSINode("node-a", "other.example.com", nil))
	}
	expectAnswersForCopy(t, map[string]trouble{
		"without a sidecar": {
			steps:    steps{released, copied(), sidecarDown},
			args:     "pv/pv-data",
			explains: "no driver .* is installed.*To bind the two",
		},
		"a Lost copy": {
			steps:     steps{released, copied()},
			args:      "pv/pv-data",
			explains:  "To bind the two",
			neverSays: "even if you bind",
		},
		"a Terminating copy": {
			steps:    steps{released, copied(whileTerminating)},
			args:     "pv/pv-data",
			explains: "can be erased even if you bind the two.*explain -n shop copy",
		},
	})
}

func TestRequestsDoNotGrowWithCopiesOfReleasedVolumes(t *testing.T) {
	t.Parallel()
	requestsFor := func(copies int) int64 {
		s := newScene()
		for i := range copies {
			claim, pv := s.addBound(fmt.Sprint("copy-", i))
			claim.Status.Phase = corev1.ClaimLost
			pv.Spec.ClaimRef.Name += "-original"
			pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
			pv.Status.Phase = corev1.VolumeReleased
		}
		return s.run(t, NewCommand, "-A").requests
	}
	if few, many := requestsFor(2), requestsFor(30); many > few+10 {
		t.Errorf("got %d requests for 2 copies, and %d for 30", few, many)
	}
}

// expectAnswersForCopy is expectAnswers for troubles that are stuck, and by default about shop/copy.
func expectAnswersForCopy(t *testing.T, troubles map[string]trouble) {
	t.Helper()
	for name, tc := range troubles {
		if tc.args == "" {
			tc.args = "shop/copy"
		}
		tc.stuck = true
		troubles[name] = tc
	}
	expectAnswers(t, troubles)
}
