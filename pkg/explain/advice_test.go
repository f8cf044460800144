package explain

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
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
		retain     = "kubectl patch pv pv-data.*"
		repair     = "briefly Lost, so first pause any operator.*undelete pv/pv-data"
		onlyRetain = retain + "Retain is all that it needs"
	)
	ownedByOperator := func(s *scene) { s.claim.OwnerReferences = []metav1.OwnerReference{{Kind: "Cluster", Name: "db"}} }
	claimDeleted := func(s *scene) { s.claim.DeletionTimestamp = new(hoursAgo(1)) }
	troubles := map[string]trouble{}
	for name, tc := range map[string]struct {
		steps steps
		want  string
	}{
		"without Retain":              {nil, retain + repair},
		"with Retain":                 {steps{retained}, repair},
		"a pod that cannot attach it": {steps{starting, attachError("PersistentVolume is marked for deletion")}, retain + repair},
		"no pod":                      {steps{unused}, repair},
		"a pod that is stopping":      {steps{podDeleted(0, time.Minute)}, repair},
		"the PVC of an operator":      {steps{ownedByOperator}, repair},
		"a driver that attaches":      {steps{attachRequired(true)}, repair},
		"a driver that doesn't":       {steps{attachRequired(false)}, onlyRetain},
		"an unknown finalizer":        {steps{func(s *scene) { s.pv.Finalizers = []string{"example.com/backup"} }}, "finalizer example.com/backup"},
		"a deleted PVC":               {steps{claimDeleted, attachRequired(false)}, "csi-provisioner undelete"},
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
			if tc.want == onlyRetain {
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
	for name, source := range map[string]corev1.PersistentVolumeSource{
		"local":    {Local: &corev1.LocalVolumeSource{}},
		"hostPath": {HostPath: &corev1.HostPathVolumeSource{}},
		"NFS":      {NFS: &corev1.NFSVolumeSource{}},
	} {
		withSource := func(s *scene) {
			s.pv.Spec.PersistentVolumeSource = source
			s.pv.Annotations = nil
		}
		troubles[name] = trouble{steps: steps{pvDeleted, withSource}, explains: onlyRetain, neverSays: "undelete"}
	}
	expectAnswers(t, troubles)
}

func attachRequired(required bool) func(*scene) {
	return func(s *scene) {
		put(s, "csidrivers", &storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: driverName}, Spec: storagev1.CSIDriverSpec{AttachRequired: &required}})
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
