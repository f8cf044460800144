package deleted

import (
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const driverName = "csi.example.com"

var noon = time.Date(2030, 1, 2, 12, 0, 0, 0, time.UTC)

// world has the volume "v" of claim team/data. That was deleted an hour ago, and the class has a delay of a day.
type world struct {
	clusterState
	request
	pv    *corev1.PersistentVolume
	class *storagev1.StorageClass
	// sidecar has what is seen of the driver.
	sidecar driver
	// These reach the command only through a simulation.
	pods   []*corev1.Pod
	sets   []*appsv1.StatefulSet
	quotas []*corev1.ResourceQuota
	others []fakeapi.Object
	// errs are the responses to requests such as "list pods".
	errs         map[string]error
	binderIsDown bool
	// hasHiddenClone means that a clone in another namespace keeps the sidecar from removing its finalizer.
	hasHiddenClone bool
}

type change func(*world)

func newWorld(changes ...change) *world {
	ours := retention.Serving{Program: retention.CSIProvisioner, DelayFlag: new(time.Duration(0))}
	w := &world{sidecar: driver{serving: ours, isActive: true}, errs: map[string]error{}}
	w.class = fixture.Class("c").Provisioner(driverName).Annotation(wellknown.AnnDeleteDelay, "24h").Obj()
	w.Object = query.Object{Namespace: "team", Claim: "data"}
	w.clusterState = clusterState{
		inventory: &locate.Inventory{Classes: locate.Classes{"c": w.class}}, now: noon, callerOptions: options.New(options.Environment{}),
		namespace: "team", workloadsByNamespace: map[string]workloads{}, attachments: map[string][]*storagev1.VolumeAttachment{},
		claims:     map[types.NamespacedName]*corev1.PersistentVolumeClaim{},
		namespaces: map[string]namespaceFacts{"team": {created: noon.AddDate(-1, 0, 0)}},
	}
	w.addVolume("v")
	all(changes...)(w)
	w.reindex()
	return w
}

func all(changes ...change) change {
	return func(w *world) {
		for _, apply := range changes {
			apply(w)
		}
	}
}

func (w *world) reindex() {
	w.index()
	if d := w.drivers[driverName]; d != nil {
		d.serving = w.sidecar.serving
		d.isActive = w.sidecar.isActive
	}
}

// addVolume adds a volume of the deleted claim. Later changes apply to that one.
func (w *world) addVolume(name string) {
	claim := fixture.Claim("data").Namespace("team").UID("gone").Obj()
	w.pv = fixture.PV(name).UID("uid-of-" + name).Class("c").ProvisionedBy(driverName).BoundTo(claim).Obj()
	w.pv.ResourceVersion, w.pv.CreationTimestamp = "7", metav1.NewTime(noon.AddDate(0, -1, 0))
	w.pvs = append(w.pvs, w.pv)
	phase(corev1.VolumeReleased, time.Hour)(w)
}

func phase(p corev1.PersistentVolumePhase, age time.Duration) change {
	return func(w *world) {
		w.pv.Status = corev1.PersistentVolumeStatus{Phase: p, LastPhaseTransitionTime: &metav1.Time{Time: noon.Add(-age)}}
	}
}

func reservedFor(name string) change {
	return func(w *world) {
		w.pv.Spec.ClaimRef.Name, w.pv.Spec.ClaimRef.UID = name, ""
		phase(corev1.VolumeAvailable, time.Minute)(w)
	}
}

func boundTo(name string) change {
	return func(w *world) {
		w.pv.Spec.ClaimRef.Name, w.pv.Spec.ClaimRef.UID = name, "new"
		phase(corev1.VolumeBound, time.Minute)(w)
		withClaim(fixture.Claim(name).Bound(w.pv.Name).Annotation(storagehelpers.AnnBoundByController, "yes"))(w)
	}
}

func withClaim(b *fixture.ClaimBuilder) change {
	claim := b.Namespace("team").Class("c").UID("new").Obj()
	claim.Finalizers = []string{protection}
	return func(w *world) { w.claims[keyOf(claim)] = claim.DeepCopy() }
}

func (w *world) claim(name string) *corev1.PersistentVolumeClaim {
	return w.claims[types.NamespacedName{Namespace: "team", Name: name}]
}

func deleting(claim string) change {
	return func(w *world) { w.claim(claim).DeletionTimestamp = &metav1.Time{Time: noon.Add(-10 * time.Second)} }
}

func namespaceDeleted(w *world) {
	w.namespaces["team"] = namespaceFacts{isMissing: true, created: noon.Add(time.Second), deleted: noon.Add(-time.Minute)}
}

// pod adds a Ready pod of a ReplicaSet that uses the claims.
func pod(name string, claims ...string) change {
	return func(w *world) {
		p := &corev1.Pod{Namespace: "team", Name: name, Spec: corev1.PodSpec{NodeName: "node"}}
		p.UID, p.Labels, p.Finalizers = types.UID(name), map[string]string{"replica": name}, []string{"example.com/kubelet"}
		p.OwnerReferences, p.Status.Conditions = owner("apps/v1", "ReplicaSet", "web"), readyCondition()
		for _, claim := range claims {
			source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
			p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: claim, VolumeSource: source})
		}
		w.pods = append(w.pods, p)
	}
}

// stopping deletes the pods that have been added so far.
func stopping(w *world) {
	for _, p := range w.pods {
		p.DeletionTimestamp = &metav1.Time{Time: noon}
	}
}

func releasedFrom(claim string) change    { return func(w *world) { w.pv.Spec.ClaimRef.Name = claim } }
func onVolume(key, value string) change   { return func(w *world) { w.pv.Annotations[key] = value } }
func onClass(key, value string) change    { return func(w *world) { w.class.Annotations[key] = value } }
func inNamespace(f namespaceFacts) change { return func(w *world) { w.namespaces["team"] = f } }
func asClaim(name string) change          { return func(w *world) { w.asClaim = name } }

func second(w *world)   { w.addVolume("w") }
func byVolume(w *world) { w.Claim, w.PV = "", "v" }
func trusting(w *world) { w.trustNamespace = true }
func retained(w *world) {
	w.pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
}
func pvDeleted(w *world) {
	w.pv.DeletionTimestamp, w.pv.Finalizers = &metav1.Time{Time: noon}, append(w.pv.Finalizers, undo.FinalizerPVInUse)
}
func noReleaseTime(w *world) { w.pv.Status.LastPhaseTransitionTime = nil }
func noDelay(w *world)       { delete(w.class.Annotations, wellknown.AnnDeleteDelay) }
func original(w *world) {
	w.sidecar = driver{serving: retention.Serving{Program: retention.ExternalProvisioner}, isActive: true}
}

func unseenSidecar(w *world) { w.sidecar = driver{} }

const protection = "kubernetes.io/pvc-protection"

func readyCondition() []corev1.PodCondition {
	return []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
}

// owner refers to a controller whose UID is its name.
func owner(apiVersion, kind, name string) []metav1.OwnerReference {
	return []metav1.OwnerReference{{APIVersion: apiVersion, Kind: kind, Name: name, UID: types.UID(name), Controller: new(true)}}
}

// statefulSet adds Ready replicas with the claims data-db-N, which must be added separately, and with the shared claims.
func statefulSet(replicas int, shared ...string) change {
	return func(w *world) {
		set := &appsv1.StatefulSet{Namespace: "team", Name: "db", UID: "db"}
		set.Spec.Replicas = new(int32(replicas))
		set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{*fixture.BareClaim("data").Class("c").Obj()}
		for i := range replicas {
			name := fmt.Sprint("db-", i)
			pod(name, append([]string{"data-" + name}, shared...)...)(w)
			w.lastPod().OwnerReferences = owner("apps/v1", "StatefulSet", "db")
			set.Spec.Template.Spec.Volumes = slices.Clone(w.lastPod().Spec.Volumes[1:])
		}
		w.sets = append(w.sets, set)
	}
}

// uidOf is the UID that healthy, heldClaim and recreatedClaim give to a claim. Its first eight characters are unique.
func uidOf(claim string) types.UID {
	return types.UID(fmt.Sprintf("%08s-uid", strings.ReplaceAll(claim, "-", "")))
}

func boundAs(claim, volume string) change {
	return func(w *world) {
		w.addVolume(volume)
		boundTo(claim)(w)
		w.claim(claim).UID, w.pv.Spec.ClaimRef.UID = uidOf(claim), uidOf(claim)
	}
}

// healthy, heldClaim, goneClaim and recreatedClaim add a claim whose data is on the volume old-CLAIM.
func healthy(claim string) change   { return boundAs(claim, "old-"+claim) }
func heldClaim(claim string) change { return all(healthy(claim), deleting(claim)) }
func goneClaim(claim string) change {
	return all(func(w *world) { w.addVolume("old-" + claim) }, releasedFrom(claim))
}
func recreatedClaim(claim string) change { return all(goneClaim(claim), boundAs(claim, "new-"+claim)) }

func ownedBy(claim, apiVersion, kind, name string) change {
	return func(w *world) { w.claim(claim).OwnerReferences = owner(apiVersion, kind, name) }
}

func finalizer(claim, name string) change {
	return func(w *world) { w.claim(claim).Finalizers = append(w.claim(claim).Finalizers, name) }
}

func deny(verb, resource string) change {
	return func(w *world) { w.errs[verb+" "+resource] = forbidden(resource) }
}

func noVolumes(w *world)  { w.pvs = nil }
func binderDown(w *world) { w.binderIsDown = true }
func grownTemplate(w *world) {
	w.sets[0].Spec.VolumeClaimTemplates[0].Spec.Resources.Requests[corev1.ResourceStorage] = resource.MustParse("2Gi")
}

func notCSI(w *world) {
	w.pv.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/" + w.pv.Name}}
	w.pv.Annotations[wellknown.AnnProvisionedBy] = "example.com/local-path"
}

// The following changes apply to the pod that was added last.

func (w *world) lastPod() *corev1.Pod { return w.pods[len(w.pods)-1] }

func bare(w *world)        { w.lastPod().OwnerReferences = nil }
func ofJob(w *world)       { w.lastPod().OwnerReferences = owner("batch/v1", "Job", "backup") }
func completed(w *world)   { w.lastPod().Status = corev1.PodStatus{Phase: corev1.PodSucceeded} }
func unscheduled(w *world) { w.lastPod().Spec.NodeName, w.lastPod().Status = "", corev1.PodStatus{} }
func onDeadNode(w *world)  { w.lastPod().Spec.NodeName, w.lastPod().Status = "dead", corev1.PodStatus{} }

// neverReadyAgain keeps the replacement of the pod from becoming Ready.
func neverReadyAgain(w *world) { w.lastPod().Labels["broken"] = "true" }

// lingering makes the pod one that is stopping, and never goes.
func lingering(w *world) {
	w.lastPod().DeletionTimestamp, w.lastPod().Spec.NodeName = &metav1.Time{Time: noon}, "dead"
}

func pinned(w *world) {
	w.lastPod().ManagedFields = []metav1.ManagedFieldsEntry{{Manager: "kube-controller-manager", FieldsV1: metav1.NewFieldsV1(`{"f:spec":{"f:nodeName":{}}}`)}}
}

func withEphemeral(w *world) {
	p := w.lastPod()
	p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: "tmp", Ephemeral: &corev1.EphemeralVolumeSource{}})
	all(healthy(p.Name+"-tmp"), ownedBy(p.Name+"-tmp", "v1", "Pod", p.Name))(w)
}
