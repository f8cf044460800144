package sweep

import (
	"maps"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// updatedPod is the sidecar's pod after a rolling update.
const updatedPod = "updated"

// The first two nodes are each in a zone of their own name.
var (
	addClass       = applyClass("mirrored", mirrored)
	replaceWell    = replaceClass(mirrored)
	replaceBadly   = replaceClass(misspelled)
	addZone        = addNode("gamma", map[string]string{topologyKey: "gamma"})
	addRack        = addNode("rack", map[string]string{topologyKey: secondPod, driverName + "/rack": "1"})
	addKeylessNode = addNode("keyless", nil)
	removeZone     = removeNode(secondPod)
	refuseCapacity = always(func(w *world) { w.refusesCapacity = true })
)

var capacityStories = map[string]story{
	"capacity-class-comes":    {steps: []step{addClass}},
	"capacity-other-classes":  {steps: []step{addIneligibleClasses}},
	"capacity-class-goes":     {steps: []step{classes.removeAll}},
	"capacity-class-replaced": {steps: []step{replaceWell}},
	"capacity-class-typo":     {steps: []step{replaceBadly}},
	"capacity-space-changes":  {steps: []step{resizeZone(zoneSize / 2), touchClass, resizeZone(0)}},
	"capacity-driver-fails":   {steps: []step{both(refuseCapacity, touchClass), heal}},
	"capacity-volume":         {steps: []step{schedulePVC}},
	"capacity-volume-deleted": {
		given: []step{schedulePVC},
		steps: []step{remove},
	},
	"capacity-zones":      {steps: []step{addZone, removeZone}},
	"capacity-relabel":    {steps: []step{relabelNode}},
	"capacity-other-keys": {steps: []step{addRack}},
	"capacity-keys-lost":  {steps: []step{registerWithoutKeys}},
	"capacity-keyless":    {steps: []step{addKeylessNode}},
	"capacity-keyless-alone": {
		given: []step{addKeylessNode, removeZone},
		steps: []step{removeNode(firstPod)},
	},
	"capacity-keyless-optional": {
		topologyOptional: true,
		steps:            []step{addKeylessNode},
	},
	"capacity-restart":        {steps: []step{kill}},
	"capacity-rolling-update": {steps: []step{rollOut}},
	"capacity-owner-replaced": {steps: []step{orphanWorkload, wait(ownerLookupAge), touchClass, applyWorkload}},
	"capacity-nodes-classes": {
		onNodes: true,
		steps:   []step{addClass, classes.removeAll},
	},
	"capacity-nodes-volume": {
		onNodes: true,
		steps:   []step{schedulePVC},
	},
}

// capacityActions that concern one object take the newest.
var capacityActions = map[string]step{
	none:                nothing,
	"delete-object":     onNewestObject(deleteObject),
	"delete-foreground": onNewestObject(deleteInForeground),
	"edit-object":       onNewestObject(editObject),
	"duplicate-object":  onNewestObject(duplicateObject),
	"delete-class":      classes.removeAll,
	"replace-class":     replaceWell,
	"misspell-class":    replaceBadly,
	"fill-zone":         resizeZone(0),
	"create-volume":     schedulePVC,
	"add-zone":          addZone,
	"remove-zone":       removeZone,
	"relabel-node":      relabelNode,
	"add-keyless-node":  addKeylessNode,
	"replace-owner":     both(orphanWorkload, applyWorkload),
}

// installForCapacity registers the driver on the nodes, and creates the sidecar's pods.
func (w *world) installForCapacity() {
	for _, node := range nodes.all(w) {
		w.create(fixture.CSINode(node.Name, driverName, node.Labels))
	}
	for _, name := range []string{firstPod, secondPod, updatedPod} {
		w.create(&corev1.Pod{Namespace: namespace, Name: name})
	}
	applyWorkload(w)
}

func applyClass(name string, parameters map[string]string) step {
	return func(w *world) bool {
		return w.create(fixture.Class(name).Provisioner(driverName).Parameters(parameters).WaitForFirstConsumer().Obj())
	}
}

func addIneligibleClasses(w *world) bool {
	immediate := fixture.Class("immediate").Provisioner(driverName).Obj()
	immediate.VolumeBindingMode = new(storagev1.VolumeBindingImmediate)
	return w.create(immediate) && w.create(fixture.Class("foreign").Provisioner(otherDriver).WaitForFirstConsumer().Obj())
}

// replaceClass is kubectl replace --force.
func replaceClass(parameters map[string]string) step {
	return func(w *world) bool {
		if !classes.remove(w, className) {
			return false
		}
		w.classReplaced = time.Now()
		w.sleep(moment)
		return applyClass(className, parameters)(w)
	}
}

// touchClass makes the sidecar ask the driver now, so that a story needn't last until a poll.
func touchClass(w *world) bool {
	return classes.edit(w, className, func(class *storagev1.StorageClass) { class.Labels = map[string]string{"touched": "true"} })
}

// resizeZone changes the storage of the second zone, which only a poll can find out.
func resizeZone(size int64) step {
	return always(func(w *world) {
		w.zoneSizes[secondPod] = size
		w.needsPoll = true
	})
}

func schedulePVC(w *world) bool {
	return nodes.get(w, firstPod) != nil && w.submit(fixture.BareClaim(mainPVC).SelectedNode(firstPod))
}

// addNode and the other changes of nodes apply only to a central sidecar. That of a node gets its segment from the driver.
func addNode(name string, segment map[string]string) step {
	return func(w *world) bool {
		return !w.story.onNodes && w.create(fixture.Node(name, maps.Clone(segment))) && w.create(fixture.CSINode(name, driverName, segment))
	}
}

func removeNode(name string) step {
	return func(w *world) bool { return !w.story.onNodes && nodes.remove(w, name) && csiNodes.remove(w, name) }
}

func relabelNode(w *world) bool {
	return !w.story.onNodes && nodes.edit(w, secondPod, func(node *corev1.Node) { node.Labels[topologyKey] = "delta" })
}

func registerWithoutKeys(w *world) bool {
	return csiNodes.edit(w, secondPod, func(node *storagev1.CSINode) { node.Spec.Drivers[0].TopologyKeys = nil })
}

// rollOut starts a pod of a new ReplicaSet, and then stops the old one.
func rollOut(w *world) bool {
	w.adopt(updatedPod)
	w.startSidecar(updatedPod)
	w.sleep(pause)
	if old := w.sidecar(); old.pod != updatedPod {
		old.isReplaced = true
		old.terminate()
	}
	return true
}

// orphanWorkload is kubectl delete --cascade=orphan.
func orphanWorkload(w *world) (orphaned bool) {
	for _, object := range capacities.all(w) {
		capacities.edit(w, object.Name, func(o *capacity) { o.OwnerReferences = nil })
	}
	for _, pod := range pods.all(w) {
		if owner := ownerOf(pod); owner != "" {
			w.ownersDeleted[owner] = time.Now()
			orphaned = pods.edit(w, pod.Name, func(p *corev1.Pod) { p.OwnerReferences = nil })
		}
	}
	w.needsPoll = true
	return orphaned
}

var applyWorkload = always(func(w *world) { w.adopt(firstPod, secondPod, updatedPod) })

// adopt gives pods a new owner.
func (w *world) adopt(podNames ...string) {
	owner := metav1.OwnerReference{
		APIVersion: "apps/v1",
		Kind:       "ReplicaSet",
		Name:       "driver",
		UID:        types.UID("owner-" + strconv.Itoa(w.api.Version())),
		Controller: new(true),
	}
	for _, name := range podNames {
		pods.edit(w, name, func(p *corev1.Pod) { p.OwnerReferences = []metav1.OwnerReference{owner} })
	}
}

func onNewestObject(do func(*world, *capacity) bool) step {
	return func(w *world) bool {
		objects := capacities.all(w) // Their generated names are in the order of creation.
		return len(objects) > 0 && do(w, objects[len(objects)-1])
	}
}

func deleteObject(w *world, object *capacity) bool {
	delete(w.steady, pairOf(object))
	return capacities.remove(w, object.Name)
}

// deleteInForeground imitates a slow garbage collector, so that the object is Terminating when it is judged.
func deleteInForeground(w *world, object *capacity) bool {
	capacities.edit(w, object.Name, func(o *capacity) { o.Finalizers = []string{metav1.FinalizerDeleteDependents} })
	w.after(settleTime, func() { capacities.edit(w, object.Name, func(o *capacity) { o.Finalizers = nil }) })
	return deleteObject(w, object)
}

func editObject(w *world, object *capacity) bool {
	w.needsPoll = true
	return capacities.edit(w, object.Name, func(o *capacity) { o.Capacity = resource.NewQuantity(1, resource.BinarySI) })
}

func duplicateObject(w *world, object *capacity) bool {
	duplicate := object.DeepCopy()
	duplicate.ObjectMeta = metav1.ObjectMeta{Namespace: namespace, GenerateName: object.GenerateName, Labels: object.Labels}
	return w.create(duplicate)
}
