package waits

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file recognizes that the storage system is full, and points to the released volumes that
// still take up space because of a delete delay.

var (
	// quotaErrorRegexp matches the errors of drivers that report a full quota with a code other than
	// ResourceExhausted. Their wording is unreliable, so a match only ever leads to a hint.
	quotaErrorRegexp = regexp.MustCompile(
		`(?is)code = .*(quota|limit.?(exceeded|reached)|(no|enough|out of|insufficient) (free )?(space|capacity))`)
	// rateLimitRegexp matches errors about a limit that has nothing to do with space.
	rateLimitRegexp = regexp.MustCompile(`(?i)(rate|request).?limit`)
)

// LacksSpace reports whether f, which may be nil, is a ResourceExhausted error from the driver.
func (f *Failure) LacksSpace() bool {
	return f.OfAttempt() && strings.Contains(f.Message, "code = "+codes.ResourceExhausted.String())
}

// mentionsQuota reports whether f, which may be nil, is a driver's error that sounds like a full
// quota.
func (f *Failure) mentionsQuota() bool {
	return f.OfAttempt() && quotaErrorRegexp.MatchString(f.Message) && !rateLimitRegexp.MatchString(f.Message)
}

// Shortage says how the driver shows that it has no room for a PVC, given the PVC's wait and its last
// failure, which may be nil. It returns "" if nothing points to a lack of space.
func Shortage(w Wait, failure *Failure) string {
	switch {
	case failure.LacksSpace():
		return "the driver returns ResourceExhausted"
	case failure.mentionsQuota():
		return "the driver's error mentions a limit"
	case w.LacksSpace:
		return "the driver reports too little capacity"
	}
	return ""
}

// HeldSpace continues a result of Shortage with the size of the driver's volumes that are waiting for
// a delete delay. It returns "" if there are none. It doesn't advise deleting them, because they may
// belong to other people, or be in another pool than the one that is full.
func HeldSpace(
	shortage string,
	settings provisioning.Settings,
	pvs map[string]*corev1.PersistentVolume,
	classes locate.Classes,
	now time.Time,
) string {
	var size resource.Quantity
	count := 0
	// The sum has the unit of its first term, so the order must not be random.
	for _, name := range slices.Sorted(maps.Keys(pvs)) {
		pv := pvs[name]
		if !settings.OursPV(pv) {
			continue
		}
		class := classes[storagehelpers.GetPersistentVolumeClass(pv)]
		if settings.DeletionDelay(pv, class, now).Holds(now) {
			size.Add(*pv.Spec.Capacity.Storage())
			count++
		}
	}
	if count == 0 {
		return ""
	}

	subject := fmt.Sprintf("%d released volumes with %s are waiting", count, &size)
	if count == 1 {
		subject = fmt.Sprintf("1 released volume with %s is waiting", &size)
	}
	return shortage + " while " + subject + " for a delete delay. To list them, run " + hint.Plugin("deleted -A")
}
