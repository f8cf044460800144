package waits

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// LacksSpace reports whether f, which may be nil, is the driver's answer ResourceExhausted.
func (f *Failure) LacksSpace() bool {
	return f.OfAttempt() && strings.Contains(f.Message, "code = "+codes.ResourceExhausted.String())
}

// Some drivers report a full quota with another code. Their wording only ever leads to a hint.
var (
	fullQuota  = regexp.MustCompile(`(?is)code = .*(quota|limit.?(exceeded|reached)|(no|enough|out of|insufficient) (free )?(space|capacity))`)
	throttling = regexp.MustCompile(`(?i)(rate|request).?limit`)
)

// Shortage says how the driver shows that it has no room for a PVC with this wait and last failure,
// or returns "".
func Shortage(w Wait, failure *Failure) string {
	switch {
	case failure.LacksSpace():
		return "the driver returns ResourceExhausted"
	case failure.OfAttempt() && fullQuota.MatchString(failure.Message) && !throttling.MatchString(failure.Message):
		return "the driver's error mentions a limit"
	case w.LacksSpace:
		return "the driver reports too little capacity"
	}
	return ""
}

// HeldSpace says how much space the driver's volumes take that wait for a delete delay; "" if none waits. It advises no
// deletion: they may be other people's, and in another pool than the one that is full.
func HeldSpace(shortage string, s provisioning.Settings, pvs map[string]*corev1.PersistentVolume, classes locate.Classes, now time.Time) string {
	var size resource.Quantity
	count := 0
	for _, pv := range pvs {
		if s.OursPV(pv) && s.DeletionDelay(pv, classes[storagehelpers.GetPersistentVolumeClass(pv)], now).Holds(now) {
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
