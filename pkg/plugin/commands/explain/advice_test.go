package explain

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/status"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func retained(s *scene) {
	s.pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
}

func sidecarGone(s *scene) {
	delete(s.fixedCluster, "leases")
	s.fixedCluster["pods"] = []metav1.Object{s.pod}
}

// released removes the PVC and its pod, so that the volume is due for deletion.
func released(s *scene) {
	unused(s)
	delete(s.fixedCluster, "persistentvolumeclaims")
	s.pv.Status = corev1.PersistentVolumeStatus{Phase: corev1.VolumeReleased, LastPhaseTransitionTime: new(metav1.Now())}
}

func TestWayOutOfADeletedBoundPV(t *testing.T) {
	t.Parallel()
	const (
		retain   = "kubectl patch pv pv-data.*"
		repair   = "briefly Lost, so first pause any operator.*undelete pv/pv-data"
		leftOpen = retain + "a reinstall gets an empty volume. Karpenter.*"
		save     = leftOpen + "save its manifest"
	)
	ownedByOperator := func(s *scene) { s.claim.OwnerReferences = []metav1.OwnerReference{{Kind: "Cluster", Name: "db"}} }
	claimDeleted := func(s *scene) { s.claim.DeletionTimestamp = new(hoursAgo(1)) }
	troubles := map[string]trouble{}
	for name, tc := range map[string]struct {
		steps steps
		want  string
	}{
		"without Retain":                  {nil, retain + repair},
		"with Retain":                     {steps{retained}, repair},
		"a pod that cannot attach it":     {steps{starting, attachError("PersistentVolume is marked for deletion")}, retain + repair},
		"no pod":                          {steps{unused}, repair},
		"a pod that is stopping":          {steps{podDeleted(0, time.Minute)}, repair},
		"the PVC of an operator":          {steps{ownedByOperator}, repair},
		"a driver that attaches":          {steps{attachRequired(true)}, repair},
		"a driver that doesn't":           {steps{attachRequired(false)}, leftOpen + repair},
		"an unknown finalizer":            {steps{unknownFinalizer}, "finalizer example.com/backup"},
		"such a finalizer, and no attach": {steps{unknownFinalizer, attachRequired(false)}, save},
		"a deleted PVC":                   {steps{claimDeleted, attachRequired(false)}, "csi-provisioner undelete"},
	} {
		for _, args := range []string{"shop/data", "pv/pv-data"} {
			one := trouble{
				steps:     append(steps{pvDeleted}, tc.steps...),
				args:      args,
				explains:  tc.want,
				shows:     "Running pods keep working, but .* the next attach fails",
				neverSays: "kubectl delete|delete the PVC",
				stuck:     true,
			}
			if tc.want == save {
				one.neverSays += "|undelete"
			}
			troubles[name+"/"+args] = one
		}
	}
	troubles["a pod with two PVCs"] = trouble{steps: steps{pvDeleted, withCache}, args: "pod/app -n shop", explains: repair, stuck: true}
	ofCarina := func(s *scene) { s.pv.Spec.CSI.Driver = "carina.storage.io" }
	troubles["Carina, and a deleted PVC"] = trouble{steps: steps{pvDeleted, ofCarina, claimDeleted}, args: "pv/pv-data", explains: "undelete pv/pv-data", stuck: true}
	troubles["Carina"] = trouble{
		steps:     steps{pvDeleted, ofCarina},
		args:      "pv/pv-data",
		explains:  "Carina erases.*Copy the files",
		neverSays: "undelete|kubectl patch",
		stuck:     true,
	}
	troubles["local"] = trouble{steps: steps{pvDeleted, local}, explains: save, neverSays: "undelete"}
	troubles["local, by its PV"] = trouble{steps: steps{pvDeleted, local}, args: "pv/pv-data", explains: save, neverSays: "undelete"}
	troubles["JuiceFS"] = trouble{steps: steps{pvDeleted, ofJuiceFS}, args: "pv/pv-data", explains: save, neverSays: "undelete", stuck: true}
	for name, source := range map[string]corev1.PersistentVolumeSource{
		"hostPath": {HostPath: &corev1.HostPathVolumeSource{}},
		"NFS":      {NFS: &corev1.NFSVolumeSource{}},
	} {
		troubles[name] = trouble{steps: steps{pvDeleted, withSource(source)}, explains: leftOpen + repair, shows: "undelete pv/pv-data"}
		troubles[name+", by its PV"] = trouble{steps: steps{pvDeleted, withSource(source)}, args: "pv/pv-data", explains: leftOpen + repair}
	}
	expectAnswers(t, troubles)
}

func TestDeletedPVThatVclusterSyncs(t *testing.T) {
	t.Parallel()
	const (
		warning = "vcluster can delete the host's PersistentVolume.*Copy the files"
		harmful = "undelete|kubectl patch|only the reclaim policy Retain|is retained"
	)
	synced := func(s *scene) { metav1.SetMetaDataAnnotation(&s.pv.ObjectMeta, "vcluster.loft.sh/host-pv", s.pv.Name) }
	claimDeleted := func(s *scene) { s.claim.DeletionTimestamp = new(hoursAgo(1)) }
	troubles := map[string]trouble{
		"it isn't deleted":            {steps: steps{synced}, explains: "its volume is deleted immediately", neverSays: "vcluster"},
		"it is released, with Retain": {steps: steps{synced, retained, released}, args: "pv/pv-data", explains: "undelete pv/pv-data"},
	}
	nfs := withSource(corev1.PersistentVolumeSource{NFS: &corev1.NFSVolumeSource{}})
	troubles["not a CSI volume"] = trouble{
		steps:     steps{nfs, synced, pvDeleted},
		args:      "pv/pv-data",
		explains:  warning,
		shows:     "Warning: PersistentVolume pv-data was deleted.*" + warning,
		neverSays: harmful,
	}
	for name, more := range map[string]steps{
		"without Retain":     nil,
		"with Retain":        {retained, attachRequired(false)},
		"its PVC is deleted": {claimDeleted},
	} {
		for _, args := range []string{"shop/data", "pv/pv-data"} {
			troubles[name+"/"+args] = trouble{
				steps:     slices.Concat(more, steps{synced, pvDeleted}),
				args:      args,
				explains:  warning,
				shows:     warning,
				neverSays: harmful,
				stuck:     true,
			}
		}
	}
	expectAnswers(t, troubles)
}

func unknownFinalizer(s *scene) { s.pv.Finalizers = []string{"example.com/backup"} }
func ofJuiceFS(s *scene)        { s.pv.Spec.CSI.Driver = "csi.juicefs.com" }

var local = withSource(corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{}})

func withSource(source corev1.PersistentVolumeSource) func(*scene) {
	return func(s *scene) {
		s.pv.Spec.PersistentVolumeSource = source
		s.pv.Annotations = nil
	}
}

func TestRetainedVolumeThatNeverAttachesIsOnlyAWarning(t *testing.T) {
	t.Parallel()
	deleted := steps{pvDeleted, retained, attachRequired(false)}
	expectAnswers(t, map[string]trouble{
		"it can be recreated": {steps: deleted, args: "pv/pv-data", shows: "Warning: PersistentVolume pv-data was deleted.*undelete pv/pv-data"},
		"it can't": {
			steps:     slices.Concat(deleted, steps{unknownFinalizer}),
			shows:     "Warning: PersistentVolume pv-data was deleted.*a reinstall gets an empty volume.*explain pv/pv-data",
			neverSays: "undelete",
		},
	})
}

func TestOneCommandIsOfferedForManyDeletedPVs(t *testing.T) {
	t.Parallel()
	deleteMany := func(count int) (s *scene) {
		s = newScene()
		for i := range count {
			_, s.pv = s.addBound(fmt.Sprintf("data-%03d", i))
			pvDeleted(s)
			if i == 0 {
				unknownFinalizer(s)
			}
		}
		return s
	}

	few := deleteMany(3).run(t, status.NewCommand, "")
	few.expect(t, "2 PersistentVolumes were deleted.*If that was an accident.*Retain.*undelete pv/pv-data-001 pv/pv-data-002( [^p]|$)")

	s := deleteMany(501)
	many := s.run(t, status.NewCommand, "")
	many.expect(t, "500 PersistentVolumes were deleted.*the first 50")
	if len(many.Warnings) != 1 || strings.Count(many.Warnings[0], " pv/") != 50 {
		t.Errorf("want one warning with 50 names, got %q", many.Warnings)
	}
	if many.requests > few.requests {
		t.Errorf("%d requests for 500 PVs, and %d for two", many.requests, few.requests)
	}
	if all := s.run(t, NewCommand, "-A"); !slices.Equal(all.Warnings, many.Warnings) {
		t.Errorf("explain -A warns %q, and status %q", all.Warnings, many.Warnings)
	}
}

func TestPodThatStartedBeforeItsPVC(t *testing.T) {
	t.Parallel()
	const warning = "pod app started before this PVC"
	at := func(condition corev1.PodConditionType, hours time.Duration) func(*scene) {
		return func(s *scene) {
			s.pod.Status.Conditions = append(s.pod.Status.Conditions,
				corev1.PodCondition{Type: condition, Status: corev1.ConditionTrue, LastTransitionTime: hoursAgo(hours)})
		}
	}
	recreated := func(s *scene) { s.claim.CreationTimestamp = hoursAgo(5) }
	earlierVolume := func(s *scene) {
		earlier := shopClaim("data").UID("earlier").Obj()
		put(s, "persistentvolumes", fixture.PV("pv-earlier").Class("fast").ProvisionedBy(driverName).BoundTo(earlier).Phase(corev1.VolumeReleased).Obj()).
			Status.LastPhaseTransitionTime = new(metav1.Now())
	}
	rescued := func(s *scene) {
		s.claim.UID = "successor"
		s.pv.Spec.ClaimRef.UID = "successor"
	}
	outlived := steps{recreated, at(corev1.PodScheduled, 19), at(corev1.PodReady, 19)}

	expectAnswers(t, map[string]trouble{
		"the earlier volume is left": {
			steps:     slices.Concat(outlived, steps{earlierVolume}),
			explains:  warning + ".*Don't stop it.*can be erased. First run kubectl csi-provisioner undelete data -n shop",
			neverSays: "not waiting for anything",
			status:    StatusIdle,
		},
		"it has no PV":        {steps: outlived, explains: warning + ".*Copy the files", status: StatusIdle},
		"a tenant":            {steps: outlived, args: "shop/data --as=tenant", explains: warning + ".*An administrator should first run"},
		"a rescued volume":    {steps: slices.Concat(outlived, steps{rescued}), neverSays: warning},
		"a later pod":         {steps: steps{recreated, at(corev1.PodScheduled, 4), at(corev1.PodReady, 4)}, neverSays: warning},
		"a clock that is off": {steps: steps{recreated, at(corev1.PodScheduled, 21), at(corev1.PodReady, 21)}, neverSays: warning},
		"spec.nodeName":       {steps: steps{recreated, at(corev1.PodScheduled, 19), at(corev1.PodReady, 4)}, neverSays: warning},
	})
}

func attachRequired(required bool) func(*scene) {
	return func(s *scene) {
		put(s, "csidrivers", &storagev1.CSIDriver{Name: driverName, Spec: storagev1.CSIDriverSpec{AttachRequired: &required}})
	}
}

func TestOnlyAPromiseIsDoubted(t *testing.T) {
	t.Parallel()
	withDelay := func(delay string) func(*scene) {
		return func(s *scene) { s.class.Annotations = map[string]string{wellknown.AnnDeleteDelay: delay} }
	}
	const doubt = "might not be enforced"
	expectAnswers(t, map[string]trouble{
		"no delay": {steps: steps{sidecarGone, withDelay("0")}, explains: "deleted immediately", neverSays: doubt},
		"Retain":   {steps: steps{sidecarGone, retained}, explains: "is retained", neverSays: doubt},
		"a delay":  {steps: steps{sidecarGone, withDelay("72h")}, explains: "kept for 72h.*" + doubt},
	})
}

func withFlag(flag string) func(*scene) {
	return func(s *scene) {
		sidecar := &s.fixedCluster["pods"][0].(*corev1.Pod).Spec.Containers[0]
		sidecar.Args = append(sidecar.Args, flag)
	}
}

func cloneOf(source string) func(*scene) {
	return func(s *scene) {
		s.claim.Spec.DataSource = &corev1.TypedLocalObjectReference{Kind: wellknown.KindClaim, Name: source}
	}
}

func TestLostPVCIsNotSaidToHaveLostItsData(t *testing.T) {
	t.Parallel()
	lost := func(s *scene) {
		delete(s.fixedCluster, "persistentvolumes")
		s.claim.Status.Phase = corev1.ClaimLost
		s.event(wellknown.KindClaim, "data", "ClaimLost", "Data on the volume is lost!")
	}
	expectAnswers(t, map[string]trouble{
		"an administrator": {steps: steps{lost}, explains: "recreate it if the volume still exists", neverSays: "is lost!", stuck: true},
		"a tenant":         {steps: steps{lost}, args: "shop/data --as=tenant", explains: "data may still exist", neverSays: "is lost!", stuck: true},
	})
}

func TestRetryAdvice(t *testing.T) {
	t.Parallel()
	const ofClaim = "at most 5m by default.*kubectl annotate pvc data -n shop --overwrite"
	failsWith := func(message string) func(*scene) {
		return func(s *scene) { s.event(wellknown.KindClaim, "data", "ProvisioningFailed", message) }
	}
	sourceIsGone := steps{unbound, cloneOf("origin"), failsWith("error getting handle for DataSource Type PersistentVolumeClaim by Name origin: " +
		"get PVC origin in namespace shop: not found (PersistentVolumeClaim shop/origin)")}
	deletionFails := func(s *scene) {
		s.event("PersistentVolume", s.pv.Name, "VolumeFailedDelete", "busy").InvolvedObject.UID = s.pv.UID
	}
	expectAnswers(t, map[string]trouble{
		"a PVC":            {steps: steps{unbound, driverFails}, explains: ofClaim, stuck: true},
		"a tenant's PVC":   {steps: steps{unbound, driverFails}, args: "shop/data --as=tenant", explains: ofClaim, stuck: true},
		"a longer backoff": {steps: steps{unbound, driverFails, withFlag("--retry-interval-max=30m")}, explains: `at most 30m \(`, stuck: true},
		"a deletion": {
			steps:    steps{released, deletionFails},
			args:     "pv/pv-data",
			explains: "erases the data, run kubectl annotate pv pv-data --overwrite",
			stuck:    true,
		},
		"a tenant's PVC that has gone back to the scheduler": {
			steps: steps{awaitingPod, driverFails, func(s *scene) {
				s.event(wellknown.KindClaim, "data", "WaitForPodScheduled", "waiting").Type = corev1.EventTypeNormal
			}},
			args:      "shop/data --as=tenant",
			neverSays: "annotate",
			stuck:     true,
		},
		"a source that is gone":     {steps: sourceIsGone, explains: "not found", neverSays: "annotate", stuck: true},
		"a tenant's source":         {steps: sourceIsGone, args: "shop/data --as=tenant", explains: "not found", neverSays: "annotate", stuck: true},
		"a source that is back":     {steps: append(sourceIsGone, func(s *scene) { s.addBound("origin") }), explains: ofClaim, stuck: true},
		"a clone that is too small": {steps: steps{unbound, failsWith("recreate the PVC with at least 108Mi")}, neverSays: "annotate", stuck: true},
		"a sidecar that is down":    {steps: steps{unbound, driverFails, withFlag("--worker-threads=0")}, neverSays: "annotate", stuck: true},
		"a PVC that has succeeded":  {steps: steps{driverFails}, neverSays: "annotate"},
	})
}
