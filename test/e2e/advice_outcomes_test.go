package e2e

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
)

// These tests follow advice through several steps, and check what the user ends up with.

// After a rescue, the log's last line about the PVC's name is that of the volume it had in between.
func TestManualFindsTheHandleOfARescuedVolume(t *testing.T) {
	t.Parallel()
	for _, format := range []string{"text", "json"} {
		t.Run(format, func(t *testing.T) {
			t.Parallel()
			in := newIncident(t, "--logging-format="+format)
			in.deleteData()
			interim := in.createAndFill("data", in.class)
			in.operator.passBy()

			for _, pv := range []*corev1.PersistentVolume{in.data.pv, interim.pv} {
				handle := in.findHandleAsDocumented(pv.Name)
				expect(t, handle == pv.Spec.CSI.VolumeHandle, pv.Spec.CSI.VolumeHandle, handle)
			}
		})
	}
}

func TestUndoScriptRunsAgainAfterAQuota(t *testing.T) {
	t.Parallel()
	in := newIncident(t)
	in.deleteData()
	script := in.undoScript()

	quotas := in.Client.CoreV1().ResourceQuotas(in.Namespace)
	quota := &corev1.ResourceQuota{Name: "none"}
	quota.Spec.Hard = corev1.ResourceList{corev1.ResourcePersistentVolumeClaims: resource.MustParse("0")}
	quota = cluster.Create(t, quotas.Create, quota)
	quota.Status = corev1.ResourceQuotaStatus{Hard: quota.Spec.Hard, Used: quota.Spec.Hard} // No controller of the test cluster sets it.
	must[*corev1.ResourceQuota](t)(quotas.UpdateStatus(t.Context(), quota, metav1.UpdateOptions{}))
	awaitQuota := func(refuses bool) {
		await.Until(t, "the change of the quota is in effect", func() bool {
			probe := fixture.Claim("probe").Namespace(in.Namespace).Obj()
			_, err := in.Client.CoreV1().PersistentVolumeClaims(in.Namespace).Create(t.Context(), probe, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
			return (err != nil) == refuses
		})
	}
	awaitQuota(true)

	_, printed := in.ws.Try(script)
	wantOutput(t, printed, "exceeded quota")
	in.endDelays()

	in.run("kubectl delete resourcequota none -n NAMESPACE")
	awaitQuota(false)
	in.ws.Run(script)
	in.wantData()
}

// A static PV has the annotation bound-by-controller, with which Kubernetes could offer it to any PVC.
func TestPrintedPatchesRemoveBoundByController(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"the script in the JSON of explain", "the patch of the manual"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := allAdvice[name]
			a.trouble.cause = func(in *incident) {
				in.run("kubectl annotate pv VOLUME " + storagehelpers.AnnBoundByController + "=yes")
				in.deleteData()
			}
			in, paste := a.begin(t)
			expect(t, paste() == 0, "exit code 0")
			in.wantDataAfterDeploy()
			_, pv := in.Bound(t, "data")
			expect(t, !metav1.HasAnnotation(pv.ObjectMeta, storagehelpers.AnnBoundByController), "no such annotation", pv.Annotations)
		})
	}
}

// withStaticVolume binds the PVC "data" to a volume with that source, and deletes it under a pod that has finished.
func withStaticVolume(t *testing.T, source corev1.PersistentVolumeSource) (s *environment, claim *corev1.PersistentVolumeClaim) {
	t.Helper()
	s = withDriver(t, memdriver.Config{})
	pv := fixture.PV(s.Namespace).Class(s.Namespace).Obj()
	pv.Spec.PersistentVolumeSource = source
	cluster.Create(t, s.Client.CoreV1().PersistentVolumes().Create, pv)
	s.Claim(t, fixture.Claim("data").Class(s.Namespace).Volume(pv.Name))
	claim, _ = s.Bound(t, "data")

	// With this annotation and no claimRef yet, the commands of all other tests would list the volume.
	s.changePV(pv.Name, func(pv *corev1.PersistentVolume) {
		metav1.SetMetaDataAnnotation(&pv.ObjectMeta, wellknown.AnnProvisionedBy, "example.com/other")
	})

	s.createPodFor("data")
	s.changePodStatus("data", func(status *corev1.PodStatus) { status.Phase = corev1.PodSucceeded })
	s.DeleteClaim(t, "data")
	return s, claim
}

func (s *environment) changePodStatus(name string, change func(*corev1.PodStatus)) {
	s.t.Helper()
	pods := s.Client.CoreV1().Pods(s.Namespace)
	if err := cluster.Modify(s.t.Context(), name, pods.Get, pods.UpdateStatus, func(pod *corev1.Pod) { change(&pod.Status) }); err != nil {
		s.t.Fatal(err)
	}
}

// The host erases the real volume as soon as the PVC of the virtual cluster is gone, so that very PVC must stay.
func TestStandInIsNotCalledSafe(t *testing.T) {
	t.Parallel()
	for name, source := range map[string]corev1.PersistentVolumeSource{
		"vcluster": {FlexVolume: &corev1.FlexPersistentVolumeSource{Driver: "fake"}},
		"k3k":      {FlexVolume: &corev1.FlexPersistentVolumeSource{Driver: "pseudopv"}},
		"Liqo":     {HostPath: &corev1.HostPathVolumeSource{Path: "/tmp/liqo-placeholder"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, before := withStaticVolume(t, source)
			for _, command := range []string{"undelete data", "undelete data --restart", "undelete data --reserve-now"} {
				s.wantAnswer(s.Cluster.Kubeconfig(), command, 1, "Copy the files")
			}

			claim, pv := s.Bound(t, "data")
			expect(t, claim.UID == before.UID, "the PVC that keeps the host's volume", claim.UID)
			expect(t, pv.Spec.ClaimRef.UID == before.UID, "no reservation", pv.Spec.ClaimRef)
		})
	}
}

func TestHostPathVolumeOfK3sIsRescued(t *testing.T) {
	t.Parallel()
	source := corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/var/lib/rancher/k3s/storage/pvc-1_shop_data"}}
	s, before := withStaticVolume(t, source)
	manual.NewWorkstation(t, s.World).Obey("kubectl csi-provisioner undelete data -n " + s.Namespace)

	claim, pv := s.Bound(t, "data")
	expect(t, claim.UID != before.UID, "a new PVC")
	expect(t, pv.Name == s.Namespace, "the old volume", pv.Name)
	expect(t, pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain, "Retain")
}

func TestWebhookThatRevertsRetain(t *testing.T) {
	t.Parallel()
	const reverted = "has not kept the reclaim policy Retain"
	begin := func(t *testing.T) *incident {
		in := newIncident(t)
		in.setDeleteDelay(in.class, "0")
		in.enforceDelete(in.data.pv.Name)
		in.createPodFor("data")
		in.DeleteClaim(t, "data")
		return in
	}

	t.Run("under a running pod", func(t *testing.T) {
		t.Parallel()
		in := begin(t)
		admin := in.Cluster.Kubeconfig()
		in.wantAnswer(admin, "undelete data", 1, "data: failed: the API server "+reverted)
		in.wantAnswer(admin, "undelete data --restart", 1, reverted)
		in.wantAnswer(admin, "undelete data --reserve-now", 1, "data: reserved, but the API server "+reverted)
		in.stopPodOfData()
		in.endDelays()
		in.wantDataAfterDeploy()
	})

	for _, command := range []string{"undelete data", "undelete data --restart --wait=5s"} {
		t.Run("under a stopping pod/"+command, func(t *testing.T) {
			t.Parallel()
			in := begin(t)
			in.run(`kubectl patch pod data -n NAMESPACE -p '{"metadata":{"finalizers":["example.com/stopping"]}}'`)
			in.run("kubectl delete --wait=false --grace-period=3600 pod data -n NAMESPACE")
			in.wantAnswer(in.Cluster.Kubeconfig(), command, 1, reverted)

			in.run("kubectl delete --wait=false --force pod data -n NAMESPACE")
			in.run(`kubectl patch pod data -n NAMESPACE --type=merge -p '{"metadata":{"finalizers":null}}'`)
			in.awaitClaimGone("data")
			in.endDelays()
			in.wantIntact(in.data)
			in.wantDataAfterDeploy()
		})
	}
}

func TestPodThatOutlivedItsClaimIsLedToItsData(t *testing.T) {
	t.Parallel()
	in := newIncident(t, asLeader...)
	in.setDeleteDelay(in.class, "0")
	in.createPodFor("data")
	detach := in.attach("data")
	started := metav1.Now()
	in.changePodStatus("data", func(status *corev1.PodStatus) {
		status.Phase = corev1.PodRunning
		status.Conditions = []corev1.PodCondition{
			{Type: corev1.PodScheduled, Status: corev1.ConditionTrue, LastTransitionTime: started},
			{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: started},
		}
	})
	awaitSecondAfter(t, started.Time)
	in.DeleteClaim(t, "data")
	in.run(`kubectl patch pvc data -n NAMESPACE --type=merge -p '{"metadata":{"finalizers":null}}'`)
	in.deploy()
	in.wantNewVolume()

	const explain, warning = "kubectl csi-provisioner explain pod/data -n NAMESPACE", "pod data started before this PVC"
	explained := in.run(explain)
	wantOutput(t, strings.Join(strings.Fields(explained), " "), warning)
	in.ws.Try(manual.Suggested(explained)[0])

	in.run("kubectl delete pod data -n NAMESPACE")
	detach()
	in.endDelays()
	in.ws.Obey(in.ws.Values.FillIn("kubectl csi-provisioner undelete data -n NAMESPACE"))
	in.wantData()
}

func TestVolumeThatNeverAttachesSurvivesAReinstall(t *testing.T) {
	t.Parallel()
	in := newIncident(t)
	drivers := in.Client.StorageV1().CSIDrivers()
	cluster.Create(t, drivers.Create, &storagev1.CSIDriver{
		Name: in.Driver.Name(),
		Spec: storagev1.CSIDriverSpec{AttachRequired: new(false)},
	})
	in.cleanUp(func(ctx context.Context) error { return drivers.Delete(ctx, in.Driver.Name(), metav1.DeleteOptions{}) })
	in.startRebinding()

	in.deleteDataPV()
	in.ws.Obey("kubectl csi-provisioner explain pv/" + in.data.pv.Name)
	in.removeClaims("data")
	in.deploy()
	in.wantData()
}

func TestOneCommandRepairsAllDeletedPVs(t *testing.T) {
	t.Parallel()
	in := newIncident(t)
	others := map[*environment]userData{}
	for range 4 {
		tenant := in.operator.inNewNamespace()
		others[tenant] = tenant.createAndFill("data", in.class)
		in.deletePV(others[tenant].pv.Name)
	}
	in.deleteDataPV()

	in.ws.Run(output("explain -A --driver=DRIVER", "kubectl csi-provisioner undelete")(in))
	in.wantData()
	for tenant, data := range others {
		tenant.wantDataIn("data", data)
	}
}

// The test imitates an attacher in its backoff, which tries again only if the VolumeAttachment changes.
func TestRepairEndsTheBackoffOfTheAttacher(t *testing.T) {
	t.Parallel()
	d := withDeletedPV(t)
	t.Cleanup(func() { d.ws.Try("kubectl delete volumeattachment " + d.data.pv.Name) })
	d.attachVolume(d.data.pv.Name)
	attachments := d.Client.StorageV1().VolumeAttachments()
	attachment := must[*storagev1.VolumeAttachment](t)(attachments.Get(t.Context(), d.data.pv.Name, metav1.GetOptions{}))
	attachment.Status.AttachError = &storagev1.VolumeError{Message: "PersistentVolume is marked for deletion"}
	must[*storagev1.VolumeAttachment](t)(attachments.UpdateStatus(t.Context(), attachment, metav1.UpdateOptions{}))

	cannotAnnotate := interceptAPI(t, d.Cluster.Kubeconfig(), func(w http.ResponseWriter, r *http.Request) bool {
		isRefused := r.Method == http.MethodPatch && strings.Contains(r.URL.Path, "/volumeattachments/")
		if isRefused {
			http.Error(w, "no permission", http.StatusForbidden)
		}
		return isRefused
	})
	d.wantAnswer(cannotAnnotate, "undelete "+d.argument, 0, "can stay down for several minutes")
	d.expectRepaired(d.claim, d.data)

	d.expectRepair(d.Cluster.Kubeconfig())
	attachment = must[*storagev1.VolumeAttachment](t)(attachments.Get(t.Context(), d.data.pv.Name, metav1.GetOptions{}))
	expect(t, len(attachment.Annotations) > 0, "an annotation on the VolumeAttachment")
}

func TestAdviceForAStatefulSet(t *testing.T) {
	t.Parallel()
	c := startWorkloadCluster(t)

	t.Run("a replica has no pod, and its other PVC is recreated", func(t *testing.T) {
		t.Parallel()
		v := newVictim(t, c, fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, "24h"))
		v.createPodFor("data-db-1")
		v.kubectl("wait --timeout=1h --for=condition=Ready pod/data-db-1")
		v.changePodStatus("data-db-1", func(status *corev1.PodStatus) { status.Phase = corev1.PodSucceeded })
		v.kubectl("delete --wait=false pvc data-db-1")
		v.loseClaim("wal-db-1", "db-1")
		await.Until(t, "the StatefulSet has recreated the PVC", func() bool {
			_, err := v.Client.CoreV1().PersistentVolumeClaims(v.Namespace).Get(t.Context(), "wal-db-1", metav1.GetOptions{})
			return err == nil
		})
		v.Bound(t, "wal-db-1")

		v.told(v.followName(), "Name all these PVCs")
		v.ws.Obey("kubectl csi-provisioner undelete data-db-1 wal-db-1 -n " + v.Namespace)
		v.awaitReady("db", 2)
		v.wantAllData()
	})

	t.Run("a PVC is recreated from a template that has grown", func(t *testing.T) {
		t.Parallel()
		v := newVictim(t, c, fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, "24h"))
		v.recreateSet("2Gi")
		v.loseClaim("data-db-1", "db-1")
		v.awaitReady("db", 2)
		recreated, _ := v.Bound(t, "data-db-1")
		v.told(v.followName(), "--cascade=orphan")

		awaitSecondAfter(t, recreated.CreationTimestamp.Time)
		v.recreateSet("1Gi")
		v.followName()
		v.wantAllData()
	})
}

func TestUndeleteAfterRetainOnAStuckDeletion(t *testing.T) {
	t.Parallel()
	in := newIncident(t)
	in.deleteData()
	// The sidecar marks a deletion only if the volume has had a delay, or its class rebinds.
	repairDriver := in.Driver.Add(memdriver.Rule{Method: "DeleteVolume", Key: in.data.pv.Spec.CSI.VolumeHandle, Code: codes.Internal})
	in.setDeleteDelay(in.class, "1s")
	in.awaitPVEvent(in.data.pv.Name, corev1.EventTypeWarning, "")
	in.setReclaimPolicy(in.data.pv.Name, corev1.PersistentVolumeReclaimRetain)
	in.operator.passBy()
	repairDriver()
	const undelete = "undelete data"
	in.wantAnswer(in.Cluster.Kubeconfig(), undelete, 1, "remove that annotation")

	in.wantIntact(in.data)
	in.run("kubectl annotate pv VOLUME " + wellknown.AnnDeletionBegun + "-")
	in.operator.passBy() // The change ends the backoff, so another attempt would have erased the volume by now.
	in.wantAnswer(in.Cluster.Kubeconfig(), undelete, 0, saysCheck)
	in.wantDataAfterDeploy()
}
