//go:build node

package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// TestPodsUseVolumes runs pods with volumes of all kinds, with a driver whose capacity is 400 MiB.
func TestPodsUseVolumes(t *testing.T) {
	s := newEnvironment(t, memdriver.Config{CapacityBytes: 400 * mib})
	t.Run("parallel", func(t *testing.T) {
		for name, test := range map[string]func(*testing.T, *environment){
			"copies":             copies,
			"late binding":       lateBinding,
			"block volume":       blockVolume,
			"ephemeral volumes":  ephemeralVolumes,
			"capacity":           capacity,
			"StatefulSet":        statefulSet,
			"rebinding":          rebinding,
			"StatefulSet rescue": rescue,
			"Deployment rescue":  func(t *testing.T, s *environment) { rescueDeployment(t, s, false) },
			"rescue with the PV": func(t *testing.T, s *environment) { rescueDeployment(t, s, true) },
			"expansion":          expansion,
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				test(t, s.withNewNamespace(t))
			})
		}
	})
	t.Run("drained node", func(t *testing.T) { drainedNode(t, s.withNewNamespace(t)) })
	s.waitEmpty(t) // csi-snapshotter exits when the driver restarts, and would leave snapshots behind
	t.Run("restarts", func(t *testing.T) { restarts(t, s.withNewNamespace(t)) })
	s.waitEmpty(t)
}

func copies(t *testing.T, s *environment) {
	s.Claim(t, fixture.Claim("data").Class(s.class).Size("5Mi"))
	s.runPod(t, Pod("writer", "echo before > /data/file", "data"))
	s.createSnapshot(t, "snap", "data")
	s.runPod(t, Pod("overwriter", "echo after > /data/file", "data"))
	s.Claim(t, fixture.Claim("restored").Class(s.class).Size("5Mi").FromSnapshot("snap"))
	s.Claim(t, fixture.Claim("cloned").Class(s.class).Size("5Mi").FromClaim("data"))
	s.Claim(t, fixture.Claim("larger").Class(s.class).Size("9Mi").FromClaim("data"))
	output := s.runPod(t, Pod("reader", "cat /restored/file /cloned/file /larger/file", "restored", "cloned", "larger"))
	if output != "before\nafter\nafter\n" {
		t.Errorf("a restored, a cloned and a larger cloned volume hold %q", output)
	}
	if claim, _ := s.Bound(t, "larger"); claim.Status.Capacity.Storage().String() != "9Mi" {
		t.Errorf("the larger clone has %s", claim.Status.Capacity.Storage())
	}
}

func lateBinding(t *testing.T, s *environment) {
	s.Claim(t, fixture.Claim("late").Class(s.late).Size("5Mi"))
	s.Event(t, "late", "WaitForFirstConsumer")
	s.runPod(t, Pod("user", "touch /late/file", "late"))
	_, pv := s.Bound(t, "late")
	terms := pv.Spec.NodeAffinity.Required.NodeSelectorTerms
	if len(terms) != 1 || len(terms[0].MatchExpressions) != 1 || terms[0].MatchExpressions[0].Key != zone || terms[0].MatchExpressions[0].Values[0] != "a" {
		t.Errorf("the volume is accessible from %v, want zone a", terms)
	}
}

func blockVolume(t *testing.T, s *environment) {
	s.Claim(t, fixture.Claim("raw").Class(s.class).Size("5Mi").Block())
	pod := Pod("user", "echo raw | dd of=/dev/raw bs=512 conv=sync && dd if=/dev/raw bs=512 count=1 | grep raw && blockdev --getsize64 /dev/raw", "raw")
	pod.Spec.Containers[0].VolumeMounts = nil
	pod.Spec.Containers[0].VolumeDevices = []corev1.VolumeDevice{{Name: "raw", DevicePath: "/dev/raw"}}
	// The log has what dd writes to stderr at any place.
	if output := s.runPod(t, pod); !strings.Contains(output, "raw\n") || !strings.Contains(output, "5242880\n") {
		t.Errorf("the pod's output is %q", output)
	}
}

func ephemeralVolumes(t *testing.T, s *environment) {
	pod := Pod("user", "touch /generic/file /inline/file", "generic", "inline")
	claim := fixture.Claim("").Class(s.late).Size("5Mi").Obj()
	pod.Spec.Volumes[0].VolumeSource = corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{
		VolumeClaimTemplate: &corev1.PersistentVolumeClaimTemplate{Spec: claim.Spec},
	}}
	pod.Spec.Volumes[1].VolumeSource = corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{
		Driver: s.Driver.Name(), VolumeAttributes: map[string]string{"size": "5Mi"},
	}}
	s.runPod(t, pod)
	_, pv := s.Bound(t, "user-generic")
	if err := s.Client.CoreV1().Pods(s.Namespace).Delete(t.Context(), "user", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	s.waitPVDeleted(t, pv.Name)
}

func capacity(t *testing.T, s *environment) {
	s.Claim(t, fixture.Claim("huge").Class(s.late).Size("1Gi"))
	s.Pod(t, Pod("user", "true", "huge"))
	if message := s.Event(t, "user", "FailedScheduling"); !strings.Contains(message, "did not have enough free storage") {
		t.Errorf("the scheduler's event is %q", message)
	}
}

// createSet creates the StatefulSet "set", whose pods run the command and then sleep. Each has a claim at /data, which is
// deleted when the set is scaled down or deleted.
func (s *environment) createSet(t *testing.T, class string, replicas int32, command string) {
	t.Helper()
	pod := Pod("", "trap exit TERM; "+command+"; while :; do sleep 1; done", "data")
	pod.Labels, pod.Spec.RestartPolicy, pod.Spec.Volumes = map[string]string{"app": "set"}, corev1.RestartPolicyAlways, nil
	sets := s.Client.AppsV1().StatefulSets(s.Namespace)
	cluster.Create(t, sets.Create, &appsv1.StatefulSet{Name: "set", Spec: appsv1.StatefulSetSpec{
		Replicas: &replicas, PodManagementPolicy: appsv1.ParallelPodManagement,
		PersistentVolumeClaimRetentionPolicy: &appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy{
			WhenDeleted: appsv1.DeletePersistentVolumeClaimRetentionPolicyType, WhenScaled: appsv1.DeletePersistentVolumeClaimRetentionPolicyType,
		},
		Selector:             &metav1.LabelSelector{MatchLabels: pod.Labels},
		Template:             corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec},
		VolumeClaimTemplates: []corev1.PersistentVolumeClaim{*fixture.Claim("data").Namespace("").Class(class).Size("5Mi").Obj()},
	}})
}

func (s *environment) scaleSet(t *testing.T, replicas int) {
	t.Helper()
	sets, patch := s.Client.AppsV1().StatefulSets(s.Namespace), fmt.Appendf(nil, `{"spec":{"replicas":%d}}`, replicas)
	if _, err := sets.Patch(t.Context(), "set", types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
}

func statefulSet(t *testing.T, s *environment) {
	s.createSet(t, s.late, 2, "touch /data/file")
	sets := s.Client.AppsV1().StatefulSets(s.Namespace)
	await.Eventually(t, "both pods are ready", func(ctx context.Context) (bool, error) {
		set, err := sets.Get(ctx, "set", metav1.GetOptions{})
		return err == nil && set.Status.ReadyReplicas == 2, err
	})
	s.scaleSet(t, 1)
	s.waitClaimDeleted(t, "data-set-1")
	s.Bound(t, "data-set-0")
	if err := sets.Delete(t.Context(), "set", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	s.waitClaimDeleted(t, "data-set-0")
}

const writeOrRead = "if test -f /data/file; then cat /data/file; else echo kept > /data/file && echo written; fi"

// rebinding lets a StatefulSet delete its claim and create it again. The next pod reads the file of the first.
func rebinding(t *testing.T, s *environment) {
	const pod, claim = "set-0", "data-set-0"
	class := s.Class(t, fixture.Class("rebinding").WaitForFirstConsumer().
		Annotation(wellknown.AnnDeleteDelay, "1h").Annotation(wellknown.AnnRebind, "true"))
	s.createSet(t, class, 1, writeOrRead)
	s.waitForLog(t, pod, func(log string) bool { return log == "written\n" })
	_, pv := s.Bound(t, claim)

	s.scaleSet(t, 0)
	s.waitClaimDeleted(t, claim)
	s.scaleSet(t, 1)
	s.waitForLog(t, pod, func(log string) bool { return log == "kept\n" })
	if message := s.Event(t, claim, "VolumeRebound"); !strings.Contains(message, pv.Name) {
		t.Errorf("the event is %q, want it to name %s", message, pv.Name)
	}

	// The later tests need an empty driver, so the class ends the delay before it is removed.
	s.scaleSet(t, 0)
	s.waitClaimDeleted(t, claim)
	classes := s.Client.StorageV1().StorageClasses()
	endDelay := func(live *storagev1.StorageClass) { live.Annotations[wellknown.AnnDeleteDelay] = "0" }
	if err := cluster.Modify(t.Context(), class, classes.Get, classes.Update, endDelay); err != nil {
		t.Fatal(err)
	}
	s.waitPVDeleted(t, pv.Name)
}

// restoreDelete undoes the Retain of a rescue, because the later tests need an empty driver.
const restoreDelete = ` -p '{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}'`

// rescue deletes a StatefulSet's claim under its running pod, in a class without a delay. After the commands that the
// plugin prints, the next pod reads the file of the first.
func rescue(t *testing.T, s *environment) {
	const pod, claim = "set-0", "data-set-0"
	s.createSet(t, s.late, 1, writeOrRead)
	s.waitForLog(t, pod, func(log string) bool { return log == "written\n" })
	_, pv := s.Bound(t, claim)

	s.DeleteClaim(t, claim)
	ws := manual.NewWorkstation(t, s.World)
	ws.Obey("kubectl csi-provisioner deleted -n " + s.Namespace)
	s.waitForLog(t, pod, func(log string) bool { return log == "kept\n" })

	ws.Run("kubectl patch pv " + pv.Name + restoreDelete)
	s.scaleSet(t, 0)
	s.waitPVDeleted(t, pv.Name)
}

// rescueDeployment is rescue for a claim that no controller recreates.
func rescueDeployment(t *testing.T, s *environment, isPVDeleted bool) {
	s.Claim(t, fixture.Claim("data").Class(s.late).Size("5Mi"))
	pod := Pod("", "trap exit TERM; "+writeOrRead+"; while :; do sleep 1; done", "data")
	pod.Labels, pod.Spec.RestartPolicy = map[string]string{"app": "web"}, corev1.RestartPolicyAlways
	cluster.Create(t, s.Client.AppsV1().Deployments(s.Namespace).Create, &appsv1.Deployment{
		Name: "web",
		Spec: appsv1.DeploymentSpec{
			Selector: &metav1.LabelSelector{MatchLabels: pod.Labels}, Template: corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec},
		},
	})
	wantLog := func(want string) {
		var pods *corev1.PodList
		await.Eventually(t, "the Deployment has one pod", func(ctx context.Context) (_ bool, err error) {
			pods, err = s.Client.CoreV1().Pods(s.Namespace).List(ctx, metav1.ListOptions{})
			return err == nil && len(pods.Items) == 1, err
		})
		s.waitForLog(t, pods.Items[0].Name, func(log string) bool { return log == want })
	}
	wantLog("written\n")
	_, pv := s.Bound(t, "data")

	s.DeleteClaim(t, "data")
	ws := manual.NewWorkstation(t, s.World)
	if isPVDeleted {
		ws.Run("kubectl delete --wait=false pv/" + pv.Name)
	}
	ws.Obey("kubectl csi-provisioner deleted -n " + s.Namespace)
	wantLog("kept\n")
	if _, now := s.Bound(t, "data"); now.Name != pv.Name || now.DeletionTimestamp != nil {
		t.Errorf("the PVC has PersistentVolume %s, deleted at %v, want %s alive", now.Name, now.DeletionTimestamp, pv.Name)
	}

	ws.Run("kubectl patch pv " + pv.Name + restoreDelete)
	ws.Run("kubectl delete deployment/web pvc/data -n " + s.Namespace)
	s.waitPVDeleted(t, pv.Name)
	if slices.ContainsFunc(s.Driver.Volumes(), func(v memdriver.Volume) bool { return v.ID == pv.Spec.CSI.VolumeHandle }) {
		t.Errorf("the volume of %s has leaked", pv.Name)
	}
}

func (s *environment) waitPVDeleted(t *testing.T, name string) {
	t.Helper()
	await.Eventually(t, "PersistentVolume "+name+" is deleted", func(ctx context.Context) (bool, error) {
		_, err := s.Client.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
		return apierrors.IsNotFound(err), sidecar.IgnoreNotFound(err)
	})
}

func (s *environment) waitClaimDeleted(t *testing.T, name string) {
	t.Helper()
	await.Eventually(t, "claim "+name+" is deleted", func(ctx context.Context) (bool, error) {
		_, err := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Get(ctx, name, metav1.GetOptions{})
		return apierrors.IsNotFound(err), sidecar.IgnoreNotFound(err)
	})
}

func expansion(t *testing.T, s *environment) {
	s.Claim(t, fixture.Claim("raw").Class(s.class).Size("5Mi").Block())
	pod := Pod("user", "until test $(blockdev --getsize64 /dev/raw) = 8388608; do sleep 0.1; done; echo larger; sleep 600", "raw")
	pod.Spec.Containers[0].VolumeMounts = nil
	pod.Spec.Containers[0].VolumeDevices = []corev1.VolumeDevice{{Name: "raw", DevicePath: "/dev/raw"}}
	s.Pod(t, pod)
	s.Bound(t, "raw")
	patch := []byte(`{"spec":{"resources":{"requests":{"storage":"8Mi"}}}}`)
	claims := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace)
	if _, err := claims.Patch(t.Context(), "raw", types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	want := resource.MustParse("8Mi")
	await.Eventually(t, "the claim has 8Mi", func(ctx context.Context) (bool, error) {
		claim, err := claims.Get(ctx, "raw", metav1.GetOptions{})
		return err == nil && claim.Status.Capacity.Storage().Cmp(want) == 0, err
	})
	s.waitForLog(t, pod.Name, func(log string) bool { return log == "larger\n" })
}

// drainedNode evicts a pod from the node, as `kubectl drain` does. The next pod can read its data.
func drainedNode(t *testing.T, s *environment) {
	s.Claim(t, fixture.Claim("data").Class(s.late).Size("5Mi"))
	pods := s.Client.CoreV1().Pods(s.Namespace)
	s.Pod(t, Pod("first", "echo kept > /data/file; trap exit TERM; echo written; while :; do sleep 1; done", "data"))
	s.Bound(t, "data")
	s.waitForLog(t, "first", func(log string) bool { return log == "written\n" })
	s.cordon(t, true)
	eviction := &policyv1.Eviction{Name: "first", Namespace: s.Namespace}
	if err := pods.EvictV1(t.Context(), eviction); err != nil {
		t.Fatal(err)
	}
	s.Pod(t, Pod("second", "cat /data/file", "data"))
	s.Event(t, "second", "FailedScheduling")
	s.cordon(t, false)
	s.waitForPod(t, "second")
}

func (s *environment) cordon(t *testing.T, on bool) {
	t.Helper()
	patch := `{"spec":{"unschedulable":false}}`
	if on {
		patch = `{"spec":{"unschedulable":true}}`
	}
	if _, err := s.Client.CoreV1().Nodes().Patch(t.Context(), Name, types.MergePatchType, []byte(patch), metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
}

// deleteProvisioners deletes the pods of csi-provisioner, leader and standby, without a grace period.
func (s *environment) deleteProvisioners(t *testing.T) {
	t.Helper()
	o := metav1.DeleteOptions{GracePeriodSeconds: new(int64(0))}
	if err := s.Client.CoreV1().Pods(s.provisionerNamespace).DeleteCollection(t.Context(), o, metav1.ListOptions{}); err != nil {
		t.Fatal(err)
	}
}

// restarts stops each program while one claim is created and another is deleted.
func restarts(t *testing.T, s *environment) {
	programs := map[string]func(t *testing.T, meanwhile func()){
		"driver": func(t *testing.T, meanwhile func()) {
			s.Driver.Stop()
			meanwhile()
			if err := s.Driver.Start(); err != nil {
				t.Fatal(err)
			}
		},
		"kubelet": func(t *testing.T, meanwhile func()) {
			s.node.StopKubelet()
			meanwhile()
			if err := s.node.StartKubelet(t.Context()); err != nil {
				t.Fatal(err)
			}
		},
		"csi-provisioner": func(t *testing.T, meanwhile func()) {
			s.deleteProvisioners(t)
			meanwhile()
		},
		"API server": func(t *testing.T, meanwhile func()) {
			meanwhile()
			s.Cluster.StopAPIServer()
			if err := s.Cluster.StartAPIServer(t.Context()); err != nil {
				t.Fatal(err)
			}
		},
	}
	for name, restart := range programs {
		t.Run(name, func(t *testing.T) {
			old, fresh := "old", "fresh"
			s.Claim(t, fixture.Claim(old).Class(s.class).Size("5Mi"))
			s.Bound(t, old)
			restart(t, func() {
				s.DeleteClaim(t, old)
				s.Claim(t, fixture.Claim(fresh).Class(s.late).Size("5Mi"))
				s.Pod(t, Pod("user", "touch /fresh/file", fresh))
			})
			s.waitForPod(t, "user")
			s.waitClaimDeleted(t, old)
			if err := s.Client.CoreV1().Pods(s.Namespace).Delete(t.Context(), "user", metav1.DeleteOptions{}); err != nil {
				t.Fatal(err)
			}
			s.DeleteClaim(t, fresh)
			s.waitClaimDeleted(t, fresh)
			s.Empty(t)
		})
	}
}
