package app

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const (
	shopDriver = "csi.example.com"
	// downDriver has no sidecar but the tenant's, so the commands describe that workload.
	downDriver = "down.example.com"
)

// shop is a cluster in which the namespace shop has many kinds of trouble.
type shop struct {
	objects []fakeapi.Object
	// writable points to the parts of the objects that a tenant or a driver can write.
	writable []any
	// operation is stored in record when the cluster is served.
	operation *operations.Operation
	record    *coordinationv1.Lease
}

func anHourAgo() metav1.Time { return metav1.NewTime(time.Now().Add(-time.Hour)) }

// add adds an object, and the parts of it that are writable.
func (s *shop) add(object fakeapi.Object, writable ...any) {
	object.SetCreationTimestamp(anHourAgo())
	object.SetUID(types.UID(object.GetName()))
	s.objects = append(s.objects, object)
	s.writable = append(s.writable, writable...)
}

// addToShop adds an object that is writable as a whole.
func (s *shop) addToShop(name string, object fakeapi.Object) {
	object.SetNamespace("shop")
	object.SetName(name)
	s.add(object, object)
}

func (s *shop) addClaim(builder *fixture.ClaimBuilder) *corev1.PersistentVolumeClaim {
	claim := builder.For(shopDriver).Obj()
	if claim.Spec.StorageClassName == nil {
		claim.Spec.StorageClassName = new("plain")
	}
	s.addToShop(claim.Name, claim)
	return claim
}

func (s *shop) addVolume(claim string, phase corev1.PersistentVolumePhase) *corev1.PersistentVolume {
	owner := fixture.Claim(claim).Namespace("shop").UID(claim).Obj()
	pv := fixture.PV("pv-" + claim).Class("kept").ProvisionedBy(shopDriver).BoundTo(owner).Phase(phase).Obj()
	pv.Status.LastPhaseTransitionTime = new(anHourAgo())
	s.add(pv, &pv.Spec.CSI.VolumeHandle, &pv.Spec.CSI.VolumeAttributes, &pv.Spec.NodeAffinity)
	return pv
}

func (s *shop) addEvent(kind, name, reason, message string) {
	s.addToShop(name+"."+strings.ToLower(reason), &corev1.Event{
		InvolvedObject: corev1.ObjectReference{Kind: kind, Namespace: "shop", Name: name, UID: types.UID(name)},
		Type:           corev1.EventTypeWarning,
		Reason:         reason,
		Message:        message,
		Source:         corev1.EventSource{Component: "somebody"},
		LastTimestamp:  metav1.Now(),
	})
}

func podUsing(claim string) corev1.PodSpec {
	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
	return corev1.PodSpec{
		Containers:   []corev1.Container{{Name: "app", Image: "app"}},
		Volumes:      []corev1.Volume{{Name: "data", VolumeSource: source}},
		NodeSelector: map[string]string{"zone": "a"},
	}
}

// addPod adds a pod of a StatefulSet. It isn't scheduled if the node is empty, and crashes otherwise.
func (s *shop) addPod(name, node string, spec corev1.PodSpec) {
	pod := &corev1.Pod{Spec: spec}
	pod.OwnerReferences = []metav1.OwnerReference{{Kind: "StatefulSet", Name: "of-" + name, Controller: new(true)}}
	pod.Spec.NodeName = node
	pod.Status.Phase = corev1.PodPending
	if node == "" {
		pod.Status.Conditions = []corev1.PodCondition{
			{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: "Unschedulable", Message: "no node fits"},
		}
	} else {
		exit := &corev1.ContainerStateTerminated{ExitCode: 1, Reason: "Error", Message: "no disk"}
		pod.Status.ContainerStatuses = []corev1.ContainerStatus{{
			Name:                 spec.Containers[0].Name,
			State:                corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}},
			LastTerminationState: corev1.ContainerState{Terminated: exit},
		}}
	}
	s.addToShop(name, pod)
}

func sidecarSpec(driver string) corev1.PodSpec {
	return corev1.PodSpec{Containers: []corev1.Container{{
		Name:  "csi-provisioner",
		Image: "csi-provisioner:v1",
		Args:  []string{"--leader-election", "--timeout=$(TIMEOUT)"},
		Env:   []corev1.EnvVar{{Name: "TIMEOUT", Value: "1m"}, {Name: "DRIVER", Value: driver}},
	}}}
}

func leaseOf(pod string) coordinationv1.LeaseSpec {
	return coordinationv1.LeaseSpec{
		HolderIdentity:       new(pod + "_0123456789abcdef"),
		RenewTime:            new(metav1.NowMicro()),
		LeaseDurationSeconds: new(int32(3600)),
	}
}

func newShop() *shop {
	s := &shop{}
	s.add(&corev1.Namespace{Name: "shop"})
	s.add(fixture.Node("node", map[string]string{"zone": "a"}))
	s.add(fixture.Class("plain").Provisioner(shopDriver).Obj())
	s.add(fixture.Class("late").Provisioner(shopDriver).WaitForFirstConsumer().Obj())
	s.add(fixture.Class("kept").Provisioner(shopDriver).Annotation(wellknown.AnnDeleteDelay, "72h").Obj())
	s.add(fixture.Class("down").Provisioner(downDriver).Obj())
	s.add(&corev1.Pod{Namespace: "storage", Name: "leader", Spec: sidecarSpec(shopDriver)})
	s.add(&coordinationv1.Lease{Namespace: "storage", Name: "csi-example-com", Spec: leaseOf("leader")})

	s.addWaitingClaims()
	s.addVolumes()
	s.addWorkloads()
	s.addOperation()
	return s
}

func (s *shop) addWaitingClaims() {
	s.addClaim(fixture.Claim("failing"))
	s.addEvent(wellknown.KindClaim, "failing", "ProvisioningFailed", "the pool is full")
	s.addEvent(wellknown.KindClaim, "failing", "PolicyViolation", "a label is missing")
	s.addEvent(wellknown.KindClaim, "failing", "OperationNotRecorded", "a quota is full")
	s.addEvent(wellknown.KindClaim, "failing", "VolumeKept",
		provisioning.ReportNotice{Reason: "kept", Volume: "pvc-1", Driver: shopDriver, Text: "look for it"}.String())

	s.addClaim(fixture.Claim("clone").FromClaim("missing"))
	s.addClaim(fixture.Claim("named").Volume("missing"))
	s.addClaim(fixture.Claim("classless").Class("missing").Selector("tier", "gold"))

	s.addClaim(fixture.Claim("restore").FromSnapshot("nightly"))
	s.addToShop("nightly", fixture.Snapshot("nightly").Of("used").Obj())

	s.addClaim(fixture.Claim("late").Class("late"))
	s.addPod("unscheduled", "", podUsing("late"))
	s.addEvent("Pod", "unscheduled", "NotTriggerScaleUp", "the pool has its largest size")
}

func (s *shop) addVolumes() {
	s.addClaim(fixture.Claim("used").Class("kept").Bound("pv-used"))
	s.addVolume("used", corev1.VolumeBound)
	s.addPod("crashing", "node", podUsing("used"))
	s.addEvent("Pod", "crashing", "FailedMount", "pv-used is busy")

	s.addClaim(fixture.Claim("held").Class("kept").Bound("pv-held").Finalizer("kubernetes.io/pvc-protection").Terminating())
	s.addVolume("held", corev1.VolumeBound)
	s.addPod("holding", "node", podUsing("held"))

	s.addVolume("gone", corev1.VolumeReleased)
	s.addVolume("attached", corev1.VolumeReleased).Spec.StorageClassName = "plain"
	attachment := fixture.Attachment("attachment", shopDriver, "pv-attached", "node")
	attachment.Status.DetachError = &storagev1.VolumeError{Message: "the device is busy"}
	s.add(attachment, &attachment.Status)
}

func (s *shop) addWorkloads() {
	s.addPod("lacking", "", podUsing("gone"))

	web := &appsv1.Deployment{}
	web.Spec.Replicas = new(int32(1))
	web.Spec.Template.Spec = podUsing("used")
	web.Status.Conditions = []appsv1.DeploymentCondition{
		{Type: appsv1.DeploymentReplicaFailure, Status: corev1.ConditionTrue, Message: "a quota is full"},
	}
	s.addToShop("web", web)

	db := &appsv1.StatefulSet{}
	db.Spec.Replicas = new(int32(1))
	db.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{*fixture.Claim("data").Obj()}
	s.addToShop("db", db)
	s.addEvent("StatefulSet", "db", "FailedCreate", "data-db-0 is forbidden")

	job := &batchv1.Job{}
	job.Spec.Template.Spec = podUsing("late")
	s.addToShop("backup", job)

	s.addPod("sidecar", "node", sidecarSpec(downDriver))
	s.addToShop("down-example-com", &coordinationv1.Lease{Spec: leaseOf("sidecar")})
}

func (s *shop) addOperation() {
	s.addClaim(fixture.Claim("slow"))
	s.operation = &operations.Operation{
		Driver:           shopDriver,
		Claim:            operations.Object{Namespace: "shop", Name: "slow", UID: "slow"},
		Class:            operations.Object{Name: "plain", UID: "plain"},
		VolumeName:       "pvc-slow",
		PersistentVolume: operations.PersistentVolume{Provisioner: shopDriver},
		Request:          &csi.CreateVolumeRequest{Parameters: map[string]string{"tier": "gold"}},
	}
	s.writable = append(s.writable, s.operation)

	s.record = &coordinationv1.Lease{Spec: leaseOf("leader")}
	s.record.Labels = map[string]string{wellknown.LabelOperationsOf: shopDriver}
	s.addToShop("csi-example-com-op-0", s.record)
}

// serve returns an API server that has the objects. Unlike a real one, it accepts any text in them.
// An impersonated user may access only the namespace shop.
func (s *shop) serve(t *testing.T) http.Handler {
	t.Helper()
	s.operation.Request.Name = s.operation.VolumeName
	encoded, err := operations.Encode(*s.operation, s.record.UID)
	if err != nil {
		t.Fatal(err)
	}
	metav1.SetMetaDataAnnotation(&s.record.ObjectMeta, wellknown.AnnOperation, encoded)

	api := fakeapi.NewTransport()
	for _, object := range s.objects {
		if err := api.Tracker().Add(object); err != nil {
			t.Fatal(err)
		}
	}

	return api.Handler(func(header http.Header, request *fakeapi.Request) error {
		if header.Get("Impersonate-User") != "" && request.Namespace != "shop" {
			return apierrors.NewForbidden(request.Resource.GroupResource(), "", errors.New("not in shop"))
		}
		return nil
	})
}
