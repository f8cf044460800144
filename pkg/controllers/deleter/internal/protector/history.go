package protector

import (
	"slices"
	"sync"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
)

// delayHistory holds the values of the delete delay annotation that this process has seen on each
// StorageClass. They distinguish a delay that a PV has inherited from one that somebody has set on it.
// The history outlasts a class, because a class is often edited by recreating it. The zero value is
// empty, and it is safe for concurrent use.
type delayHistory struct {
	mu      sync.Mutex
	byClass map[string]seenDelays
}

// seenDelays are the distinct values that classes of one name have had. The value that was seen
// most recently is last. The slice is read-only.
type seenDelays []seenDelay

type seenDelay struct {
	value    string
	classUID types.UID
}

// add notes the delay of the class, and reports whether it is a valid one that replaces another value.
func (h *delayHistory) add(class *storagev1.StorageClass) (isCorrection bool) {
	value, annotated := delay.OfClass(class)
	if !annotated {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byClass == nil {
		h.byClass = map[string]seenDelays{}
	}

	earlier := h.byClass[class.Name]
	others := slices.DeleteFunc(slices.Clone(earlier), func(seen seenDelay) bool { return seen.value == value })
	h.byClass[class.Name] = append(others, seenDelay{value, class.UID})
	return len(earlier) > 0 && earlier[len(earlier)-1].value != value && delay.IsValid(value)
}

// of returns the values of the class, which may be nil.
func (h *delayHistory) of(class *storagev1.StorageClass) seenDelays {
	if class == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.byClass[class.Name]
}

// includes reports whether the class has had a delay of the same length.
func (s seenDelays) includes(value string) bool {
	return slices.ContainsFunc(s, func(seen seenDelay) bool { return lengthOf(seen.value) == lengthOf(value) })
}

// wasWithdrawn reports whether the value is invalid, and this same class object once had it. A class
// that a controller has recreated without the annotation has another UID, so it withdraws nothing.
func (s seenDelays) wasWithdrawn(value string, class *storagev1.StorageClass) bool {
	return class != nil && slices.Contains(s, seenDelay{value, class.UID}) && !delay.IsValid(value)
}
