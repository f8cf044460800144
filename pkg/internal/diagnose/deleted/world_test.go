package deleted

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
)

const driverName = "csi.example.com"

var noon = time.Date(2030, 1, 2, 12, 0, 0, 0, time.UTC)

// world has the volume "v" of claim team/data. That was deleted an hour ago, and the class has a delay of a day.
type world struct {
	snapshot
	request
	pv    *corev1.PersistentVolume
	class *storagev1.StorageClass
	// sidecar has what is seen of the driver.
	sidecar driver
	// patchErr is the response to each patch; nil for success.
	patchErr error
}

type change func(*world)

func newWorld(changes ...change) *world {
	w := &world{sidecar: driver{ours: true, flagSeen: true}}
	w.class = fixture.Class("c").Provisioner(driverName).Annotation(wellknown.AnnDeleteDelay, "24h").Obj()
	w.Object = query.Object{Namespace: "team", Claim: "data"}
	w.snapshot = snapshot{
		Inventory: &locate.Inventory{Classes: locate.Classes{"c": w.class}}, now: noon, caller: options.New(options.Environment{}),
		namespace: "team", pods: map[string]podList{"team": {}},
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
	d := w.drivers[driverName]
	d.ours, d.original, d.flagSeen = w.sidecar.ours, w.sidecar.original, w.sidecar.flagSeen
}

// addVolume adds a volume of the deleted claim. Later changes apply to that one.
func (w *world) addVolume(name string) {
	claim := fixture.Claim("data").Namespace("team").UID("gone").Obj()
	w.pv = fixture.PV(name).Class("c").ProvisionedBy(driverName).BoundTo(claim).Obj()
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
		withClaim(fixture.Claim(name).Bound(w.pv.Name))(w)
	}
}

func withClaim(b *fixture.ClaimBuilder) change {
	claim := b.Namespace("team").Class("c").UID("new").Obj()
	return func(w *world) { w.claims[types.NamespacedName{Namespace: "team", Name: claim.Name}] = claim }
}

func (w *world) claim(name string) *corev1.PersistentVolumeClaim {
	return w.claims[types.NamespacedName{Namespace: "team", Name: name}]
}

func deleting(claim string) change {
	return func(w *world) { w.claim(claim).DeletionTimestamp = &metav1.Time{Time: noon.Add(-10 * time.Second)} }
}

func namespaceDeleted(w *world) {
	w.namespaces["team"] = namespaceFacts{missing: true, created: noon.Add(time.Second), deleted: noon.Add(-time.Minute)}
}

// pod adds a running pod that uses the claims.
func pod(name string, claims ...string) change {
	return func(w *world) {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: name}, Spec: corev1.PodSpec{NodeName: "node"}}
		for _, claim := range claims {
			source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
			p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: claim, VolumeSource: source})
		}
		w.pods["team"] = podList{items: append(w.pods["team"].items, p)}
	}
}

// stopping deletes the pods that have been added so far.
func stopping(w *world) {
	for _, p := range w.pods["team"].items {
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
func pvDeleted(w *world)     { w.pv.DeletionTimestamp = &metav1.Time{Time: noon} }
func noReleaseTime(w *world) { w.pv.Status.LastPhaseTransitionTime = nil }
func noDelay(w *world)       { delete(w.class.Annotations, wellknown.AnnDeleteDelay) }
func original(w *world)      { w.sidecar = driver{original: true} }
func unseenSidecar(w *world) { w.sidecar = driver{} }
