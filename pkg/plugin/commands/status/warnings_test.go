package status

import (
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// terminating adds a deleted PVC of the class "fast" that a running pod still uses.
func (s *clusterState) terminating(claimName string) {
	s.bound(claimName, "fast", corev1.PersistentVolumeReclaimDelete)
	claim := fixture.Claim(claimName).Class("fast").Bound(claimName).Obj()
	claim.DeletionTimestamp, claim.Finalizers = &metav1.Time{Time: now}, []string{waits.FinalizerInUse}
	s.addClaim(claim)
	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claimName}}
	s.pods.Add(&corev1.Pod{
		Namespace: claim.Namespace, Name: "user-of-" + claimName,
		Spec: corev1.PodSpec{NodeName: "node-of-" + claimName, Volumes: []corev1.Volume{{VolumeSource: source}}},
	})
}

func textOf(r report) string {
	var page query.Page
	r.WriteTable(&page, false)
	return query.OneLine(page.String())
}

func TestAStuckTerminatingPVCSaysWhatHappensToItsData(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*clusterState){
		"the data is kept for 72h.* first run kubectl csi-provisioner undelete data -n default": func(*clusterState) {},
		"the data is erased immediately. If":                                                    func(s *clusterState) { s.Classes["fast"].Annotations = nil },
		"may be erased .* another provisioner":                                                  func(s *clusterState) { s.pvs["data"].Annotations[wellknown.AnnProvisionedBy] = "other.example.com" },
		"the data is kept, because the reclaim policy is Retain": func(s *clusterState) {
			s.pvs["data"].Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
		},
		"the data is erased immediately. The PersistentVolume is":     func(s *clusterState) { s.pvs["data"].DeletionTimestamp = &metav1.Time{} },
		"the data is erased immediately. .* external-provisioner":     func(s *clusterState) { s.Leases[0].Spec.HolderIdentity = &s.Sidecars[0].Pods[0].Name },
		"may be erased .* not confirmed":                              func(s *clusterState) { s.Leases, s.Sidecars = nil, nil },
		"may be erased .* StorageClass is unknown":                    func(s *clusterState) { s.Classes, s.ClassesErr = nil, refused("storageclasses") },
		"may be erased .* policy is unknown":                          func(s *clusterState) { s.pvs, s.pvsErr = nil, refused("persistentvolumes") },
		"2 stuck InUse.* default/data, default/wal stop.* deleted -A": func(s *clusterState) { s.terminating("wal") },
		"default/data stop, the data is kept.* default/wal stop, the data is erased": func(s *clusterState) {
			s.terminating("wal")
			s.pvs["wal"].Spec.StorageClassName = "late"
		},
	} {
		s := healthy()
		s.deploy()
		s.Classes["fast"].Annotations = map[string]string{wellknown.AnnDeleteDelay: "3d"}
		s.terminating("data")
		change(s)
		if got := textOf(judge(s, view{now: now})); !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("want %q in: %s", want, got)
		}
	}
}

func TestFluxRemovesWhatOnlyKubectlHasSet(t *testing.T) {
	t.Parallel()
	const flux = "kustomize-controller"
	for title, tc := range map[string]struct {
		creator string
		owners  []string
		warns   bool
	}{
		"kubectl annotate":            {flux, []string{"kubectl-annotate"}, true},
		"two kinds of kubectl":        {flux, []string{"kubectl", "kubectl-edit"}, true},
		"in Git":                      {flux, []string{flux}, false},
		"added to Git afterward":      {flux, []string{"kubectl-annotate", flux}, false},
		"a manager that Flux accepts": {flux, []string{"flux-client-side-apply"}, false},
		"no owner":                    {flux, nil, false},
		"no Flux":                     {"helm", []string{"kubectl-annotate"}, false},
	} {
		for key, value := range map[string]string{wellknown.AnnDeleteDelay: "72h", wellknown.AnnRebind: "true"} {
			s := healthy()
			class := s.Classes["fast"]
			class.Annotations, class.ManagedFields = map[string]string{key: value}, []metav1.ManagedFieldsEntry{{Manager: tc.creator}}
			for _, owner := range tc.owners {
				fields := metav1.NewFieldsV1(`{"f:metadata":{"f:annotations":{".":{},"f:` + key + `":{}}}}`)
				class.ManagedFields = append(class.ManagedFields, metav1.ManagedFieldsEntry{Manager: owner, FieldsV1: fields})
			}
			r := judge(s, view{now: now})
			if got := textOf(r); strings.Contains(got, "put the annotation in Git") != tc.warns || r.Verdict != verdictOK {
				t.Errorf("%s, %s: %s", title, key, got)
			}
		}
	}
}

func TestAVolumeThatItsDriverCollectsMustBeCopied(t *testing.T) {
	t.Parallel()
	s := healthy()
	s.deploy()
	s.terminating("data")
	s.pvs["data"].DeletionTimestamp, s.pvs["data"].Spec.CSI.Driver = &metav1.Time{Time: now}, "io.openebs.csi-mayastor"
	if got := textOf(judge(s, view{now: now})); !strings.Contains(got, "Copy the files before any pod that uses them stops.") || strings.Contains(got, "undelete") {
		t.Errorf("want only the advice to copy the files in: %s", got)
	}
}

func TestSidecarThatLooksHealthyBetweenTwoKills(t *testing.T) {
	t.Parallel()
	const warning = "has restarted: its previous run was OOMKilled, and its memory limit is 64Mi"
	outOfMemory := corev1.ContainerStateTerminated{Reason: "OOMKilled", ExitCode: 137}
	for name, tc := range map[string]struct {
		previous corev1.ContainerStateTerminated
		runsFor  time.Duration
		warns    bool
	}{
		"a recent kill": {previous: outOfMemory, runsFor: time.Minute, warns: true},
		"an old kill":   {previous: outOfMemory, runsFor: time.Hour},
		"a recent exit": {previous: corev1.ContainerStateTerminated{Reason: "Error", ExitCode: 1}, runsFor: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := healthy()
			s.deploy()
			pod := s.Sidecars[0].Pods[0]
			pod.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("64Mi")}
			status := &pod.Status.ContainerStatuses[0]
			status.State.Running = &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(now.Add(-tc.runsFor))}
			status.LastTerminationState.Terminated = &tc.previous

			got := textOf(judge(s, view{now: now}))
			if strings.Contains(got, warning) != tc.warns {
				t.Errorf("want the warning: %t, got: %s", tc.warns, got)
			}
			if !strings.HasPrefix(got, "Nothing is stuck") {
				t.Errorf("the verdict has changed: %s", got)
			}
		})
	}
}

func TestRetainIsNotAdvisedWhereItErases(t *testing.T) {
	t.Parallel()
	const advice = "set Retain on the PV"
	s := healthy()
	s.deploy()
	s.Classes["fast"].ReclaimPolicy = new(corev1.PersistentVolumeReclaimRetain)
	s.bound("data", "fast", corev1.PersistentVolumeReclaimDelete)
	s.pvs["data"].Annotations[retention.AnnHostPV] = "data"
	if got := textOf(judge(s, view{now: now})); !strings.Contains(got, advice) {
		t.Errorf("no advice for a PV that isn't deleted: %s", got)
	}

	s.pvs["data"].DeletionTimestamp = &metav1.Time{Time: now}
	if got := textOf(judge(s, view{now: now})); strings.Contains(got, advice) {
		t.Errorf("advice for a deleted PV that vcluster syncs: %s", got)
	}
}
