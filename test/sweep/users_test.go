package sweep

import (
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const (
	namespace = "default"
	className = "standard"
	mainPVC   = "data"
	delay     = 30 * time.Second
)

// step is something that a user does. It reports whether it applied to the state of the cluster.
type step func(*world) bool

// both takes the second step right after the first, if that applied.
func both(first, second step) step {
	return func(w *world) bool { return first(w) && second(w) }
}

func always(do func(*world)) step {
	return func(w *world) bool {
		do(w)
		return true
	}
}

func nothing(*world) bool { return true }

func wait(d time.Duration) step { return always(func(w *world) { w.sleep(d) }) }

func createClass(w *world) bool {
	class := fixture.Class(className).Provisioner(driverName).Parameters(w.story.parameters)
	if w.delay > 0 || w.delayChanged > 0 {
		class.Annotation(wellknown.AnnDeleteDelay, w.delay.String())
	}
	if w.story.rebinds {
		class.Annotation(wellknown.AnnRebind, "true")
	}
	if w.story.hasSecret {
		w.createSecret()
		class.Parameter(wellknown.ParamSecretName, secretName).Parameter(wellknown.ParamSecretNamespace, namespace)
	}
	if w.story.retains {
		class.Policy(corev1.PersistentVolumeReclaimRetain)
	}
	if w.story.family.publishesCapacity {
		class.WaitForFirstConsumer()
	}
	return w.create(class.Obj())
}

func setDelay(d time.Duration) step {
	return func(w *world) bool {
		changed := d != w.delay && classes.edit(w, className, func(class *storagev1.StorageClass) {
			metav1.SetMetaDataAnnotation(&class.ObjectMeta, wellknown.AnnDeleteDelay, d.String())
		})
		if changed {
			w.delay = d
			w.delayChanged = w.api.Version()
		}
		return changed
	}
}

// expireDelay holds up the request until the running delay is over.
func expireDelay(w *world) bool {
	v := pvs.get(w, w.mainPV)
	if v == nil || delayLeft(v, w.delay) <= 0 {
		return false
	}
	w.sleep(delayLeft(v, w.delay))
	return true
}

// submit creates a PVC. Its UID is short, and the same in each run, for the sake of traces.
func (w *world) submit(builder *fixture.ClaimBuilder) bool {
	w.submitted++
	claim := builder.Class(className).UID(strconv.Itoa(1000 + w.submitted)).Finalizer(pvcProtection).Obj()
	claim.Status.Phase = corev1.ClaimPending
	return w.create(claim)
}

func createPVC(name string) step {
	return func(w *world) bool { return w.submit(fixture.BareClaim(name)) }
}

func deletePVC(name string) step {
	return func(w *world) bool { return pvcs.remove(w, name) && w.giveUpRescue() }
}

// recreate applies if either step does. An object that finalizers hold is only deleted.
func recreate(deleteIt, createIt step) step {
	return func(w *world) bool {
		deleted := deleteIt(w)
		w.sleep(moment)
		return createIt(w) || deleted
	}
}

func askForPV(name string) step {
	return func(w *world) bool {
		return pvs.get(w, w.mainPV) != nil && w.submit(fixture.BareClaim(name).Volume(w.mainPV))
	}
}

func deletePV(w *world) bool {
	if !pvs.remove(w, w.mainPV) {
		return false
	}
	w.deletedPV = true
	return w.giveUpRescue()
}

func setPolicy(policy corev1.PersistentVolumeReclaimPolicy) step {
	return func(w *world) bool {
		return pvs.edit(w, w.mainPV, func(v *pv) { v.Spec.PersistentVolumeReclaimPolicy = policy })
	}
}

func setClaimRef(ref *corev1.ObjectReference) step {
	return func(w *world) bool {
		w.handBound[w.mainPV] = true
		return pvs.edit(w, w.mainPV, func(v *pv) { v.Spec.ClaimRef = ref })
	}
}

// staticPV returns a hand-written PV with Retain, which is reserved for a PVC.
func (w *world) staticPV(claim string) *pv {
	v := fixture.PV("static-" + claim).Driver(driverName).Class(className).Policy(corev1.PersistentVolumeReclaimRetain).Obj()
	v.Spec.ClaimRef = claimRef(claim, "")
	w.handBound[v.Name] = true
	return v
}

var importVolume = importAs("importer")

// importAs gives a new PVC the same volume through a static PV.
func importAs(claim string) step {
	return func(w *world) bool {
		original := pvs.get(w, w.mainPV)
		if original == nil {
			return false
		}
		v := w.staticPV(claim)
		v.Spec.PersistentVolumeSource = original.Spec.PersistentVolumeSource
		v.Spec.NodeAffinity = original.Spec.NodeAffinity
		return w.create(v) && w.submit(fixture.BareClaim(claim).Volume(v.Name))
	}
}

// bindByHand gives the Pending PVC the older storage of the story, or else a disk of its own.
func bindByHand(w *world) bool {
	if claim := pvcs.get(w, mainPVC); claim == nil || !isWaiting(claim) {
		return false
	}
	v := w.staticPV(mainPVC)
	switch {
	case w.story.older == "":
		w.storage[placeOf(v)] = &volume{files: []string{olderFile}}
	case w.story.parameters["subDir"] != "":
		v.Spec.PersistentVolumeSource = nfsSource(w.story.older)
	default:
		v.Spec.CSI.VolumeHandle = w.story.older
	}
	return w.create(v)
}

// releaseForeignPV adds a volume that is due, but that another driver has to delete.
func releaseForeignPV(w *world) bool {
	v := fixture.PV("foreign").ProvisionedBy(otherDriver).Policy(corev1.PersistentVolumeReclaimDelete).Obj()
	v.Spec.ClaimRef = claimRef("foreign", "gone")
	w.storage[placeOf(v)] = &volume{files: []string{olderFile}}
	return w.create(v)
}

// mountByHand gives a new PVC the directory of the first PVC, through a PV with an nfs source.
func mountByHand(w *world) bool {
	v := w.staticPV("visitor")
	v.Spec.PersistentVolumeSource = nfsSource(mainPVC)
	return w.create(v) && w.submit(fixture.BareClaim("visitor").Volume(v.Name))
}

func nfsSource(directory string) corev1.PersistentVolumeSource {
	return corev1.PersistentVolumeSource{NFS: &corev1.NFSVolumeSource{Server: "filer", Path: "/export/" + directory}}
}

func attach(w *world) bool {
	return pvs.get(w, w.mainPV) != nil && w.create(fixture.Attachment("attachment", driverName, w.mainPV, firstPod))
}

// startPod names the pod after its PVC, which is how the protection controller finds it.
func startPod(w *world) bool {
	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: mainPVC}}
	return w.create(&corev1.Pod{
		Namespace: namespace, Name: mainPVC,
		Spec:   corev1.PodSpec{NodeName: firstPod, Volumes: []corev1.Volume{{Name: mainPVC, VolumeSource: source}}},
		Status: corev1.PodStatus{Phase: corev1.PodRunning},
	})
}
