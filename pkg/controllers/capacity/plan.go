package capacity

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// Key identifies the pair of StorageClass and topology segment that a CSIStorageCapacity object
// describes. It is the key of the controller's workqueue.
type Key struct {
	Class   string
	Segment topology.Segment
	// Object is set only for an object whose node selector doesn't describe a segment. Such an
	// object belongs to no pair, and is deleted under a key of its own.
	Object types.UID
}

// String returns the key for logs.
func (k Key) String() string {
	if k.Object != "" {
		return k.Class + "/object " + string(k.Object)
	}
	return k.Class + "/" + k.Segment.String()
}

func compareKeys(a, b Key) int {
	return cmp.Or(strings.Compare(a.Class, b.Class), topology.Compare(a.Segment, b.Segment),
		cmp.Compare(a.Object, b.Object))
}

// keyOf returns the key of an object. A selector describes no segment if it has expressions, or if
// it is nil and so matches no node.
func keyOf(object *storagev1.CSIStorageCapacity) Key {
	segment, ok := topology.SegmentOfSelector(object.NodeTopology)
	if !ok {
		return Key{Class: object.StorageClassName, Object: object.UID}
	}
	return Key{Class: object.StorageClassName, Segment: segment}
}

// eligible reports whether objects are published for a class. The class must belong to the driver. It
// must also wait for the first consumer, unless includeImmediate is set. An unset binding mode counts
// as WaitForFirstConsumer.
func eligible(class *storagev1.StorageClass, driver string, includeImmediate bool) bool {
	mode := class.VolumeBindingMode
	return class.Provisioner == driver && (includeImmediate || mode == nil || *mode != storagev1.VolumeBindingImmediate)
}

// allowed reports whether a class with these allowedTopologies may have volumes in the segment. It
// ignores expressions for keys that the segment lacks, because the nodes may still have those labels.
func allowed(terms []corev1.TopologySelectorTerm, segment topology.Segment) bool {
	if len(terms) == 0 {
		return true
	}
	// At least one term must have no expression that contradicts the segment.
	return slices.ContainsFunc(terms, func(term corev1.TopologySelectorTerm) bool {
		return !slices.ContainsFunc(term.MatchLabelExpressions, func(e corev1.TopologySelectorLabelRequirement) bool {
			value, has := segment.Get(e.Key)
			return has && !slices.Contains(e.Values, value)
		})
	})
}

// identity is what all objects of an instance have in common.
type identity struct {
	driver    string
	managedBy string
	namespace string
	// owner is nil if the owners of the objects are to be left alone.
	owner *metav1.OwnerReference
}

// view is a worker's copy of the state of one pair of StorageClass and segment.
type view struct {
	key     Key
	desired bool
	// classUID identifies the StorageClass that the objects describe.
	classUID types.UID
	// object is the object to keep. It is nil if there is none or the pair isn't desired.
	object *storagev1.CSIStorageCapacity
	// surplus are the duplicate and obsolete objects, which are to be deleted.
	surplus []*storagev1.CSIStorageCapacity
}

// amount is the driver's answer to GetCapacity.
type amount struct {
	available *resource.Quantity
	// maxSize is nil if the driver reports no maximum volume size.
	maxSize *resource.Quantity
}

// amountOf validates and converts the driver's answer.
func amountOf(answer *csi.GetCapacityResponse) (amount, error) {
	available := answer.GetAvailableCapacity()
	maxSize := answer.GetMaximumVolumeSize()
	switch {
	case answer == nil:
		return amount{}, errors.New("the driver returned an empty GetCapacity response")
	case available < 0:
		return amount{}, fmt.Errorf("the driver reports a negative available capacity: %d", available)
	case maxSize.GetValue() < 0:
		return amount{}, fmt.Errorf("the driver reports a negative maximum volume size: %d", maxSize.GetValue())
	}

	reported := amount{available: resource.NewQuantity(available, resource.BinarySI)}
	if maxSize != nil {
		reported.maxSize = resource.NewQuantity(maxSize.GetValue(), resource.BinarySI)
	}
	return reported, nil
}

// plan returns the object to create or update for a desired pair, or nil if it is up to date.
func plan(pair view, id identity, reported amount) *storagev1.CSIStorageCapacity {
	if pair.object == nil {
		return newObject(pair.key, id, reported)
	}
	if equal(pair.object.Capacity, reported.available) && equal(pair.object.MaximumVolumeSize, reported.maxSize) &&
		owned(pair.object, id.owner) {
		return nil
	}

	object := pair.object.DeepCopy()
	object.Capacity = reported.available
	object.MaximumVolumeSize = reported.maxSize
	if !owned(object, id.owner) {
		object.OwnerReferences = withOwner(object.OwnerReferences, *id.owner)
	}
	return object
}

func newObject(key Key, id identity, reported amount) *storagev1.CSIStorageCapacity {
	object := &storagev1.CSIStorageCapacity{
		GenerateName: "csisc-",
		Namespace:    id.namespace,
		Labels:       map[string]string{wellknown.LabelDriverName: id.driver, wellknown.LabelManagedBy: id.managedBy},
		// Selector never returns nil, which would match no node.
		NodeTopology:      key.Segment.Selector(),
		StorageClassName:  key.Class,
		Capacity:          reported.available,
		MaximumVolumeSize: reported.maxSize,
	}
	if id.owner != nil {
		object.OwnerReferences = []metav1.OwnerReference{*id.owner}
	}
	return object
}

// equal compares the values of two quantities. Nil equals only nil.
func equal(a, b *resource.Quantity) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Cmp(*b) == 0
}

// owned reports whether owner is the object's controlling owner. It is true if owner is nil.
func owned(object *storagev1.CSIStorageCapacity, owner *metav1.OwnerReference) bool {
	controller := metav1.GetControllerOfNoCopy(object)
	return owner == nil || controller != nil && controller.UID == owner.UID
}

// withOwner returns the references with owner as the only controlling one.
func withOwner(refs []metav1.OwnerReference, owner metav1.OwnerReference) []metav1.OwnerReference {
	others := slices.DeleteFunc(slices.Clone(refs), func(ref metav1.OwnerReference) bool {
		return ref.UID == owner.UID || ref.Controller != nil && *ref.Controller
	})
	return append(others, owner)
}
