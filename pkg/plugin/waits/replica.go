package waits

import (
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// Replica identifies a replica of a StatefulSet, which determines the names of its pod and its
// PVCs. The replica need not exist.
type Replica struct {
	StatefulSet string
	Ordinal     int
}

// PodName returns the name of the replica's pod.
func (r Replica) PodName() string {
	return r.StatefulSet + "-" + strconv.Itoa(r.Ordinal)
}

// ClaimName returns the name of the PVC that the replica gets from the named volumeClaimTemplate.
func (r Replica) ClaimName(template string) string {
	return template + "-" + r.PodName()
}

// Ordinal returns the number at the end of the name of a replica's pod or PVC. It returns false if
// the name doesn't end with a hyphen and a number.
func Ordinal(name string) (int, bool) {
	_, suffix, found := strings.CutLast(name, "-")
	if !found {
		return 0, false
	}
	ordinal, err := strconv.Atoi(suffix)
	return ordinal, err == nil
}

// ClaimTemplateOf returns the volumeClaimTemplate from which a StatefulSet would create the named
// PVC, and the replica that would get it. The template is nil if none produces that name.
func ClaimTemplateOf(
	claimName, statefulSet string, templates []corev1.PersistentVolumeClaim,
) (*corev1.PersistentVolumeClaim, Replica) {
	ordinal, found := Ordinal(claimName)
	if !found {
		return nil, Replica{}
	}

	replica := Replica{StatefulSet: statefulSet, Ordinal: ordinal}
	for i := range templates {
		if replica.ClaimName(templates[i].Name) == claimName {
			return &templates[i], replica
		}
	}
	return nil, Replica{}
}
