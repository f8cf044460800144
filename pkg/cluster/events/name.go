package events

import (
	"fmt"
	"hash/fnv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// eventName returns the name for an Event object. Equal events get the same name, even after a
// restart, so that a repeat increases the count of the existing Event. client-go's names contain
// the time instead. detail distinguishes the event from others with the same object and reason.
func eventName(event *corev1.Event, detail string) string {
	object := &event.InvolvedObject
	hash := fnv.New64a()
	for _, part := range []string{
		event.Source.Component, object.Kind, string(object.UID), object.FieldPath, event.Type, event.Reason, detail,
	} {
		_, _ = hash.Write([]byte(part))
		_, _ = hash.Write([]byte{0})
	}

	// The suffix has 16 hex digits: two for sorting, and the upper 56 bits of the hash.
	suffix := fmt.Sprintf(".%s%014x", sortPrefixOf(event.Reason), hash.Sum64()>>8)
	length := min(len(object.Name), validation.DNS1123SubdomainMaxLength-len(suffix))
	return strings.TrimRight(object.Name[:length], ".-") + suffix
}

// sortPrefixOf returns the hex digits that precede the hash in a name. kubectl lists events by name,
// at least within a second. These digits put the start of a provisioning attempt first and its success
// last. They are high, so the events of external-provisioner and of earlier releases sort before ours.
func sortPrefixOf(reason string) string {
	switch {
	case reason == wellknown.EventProvisioning:
		return "dd"
	case isSuccess(reason):
		return "ff"
	}
	return "ee"
}

// isSuccess reports whether an event with this reason says that a claim has got its volume.
func isSuccess(reason string) bool {
	return reason == wellknown.EventProvisioningSucceeded || reason == wellknown.EventVolumeRebound
}
