package chaos

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
)

// state has the objects and volumes of one driver.
type state struct {
	claims  []corev1.PersistentVolumeClaim
	pvs     []corev1.PersistentVolume
	leases  []coordinationv1.Lease // of operations
	volumes []memdriver.Volume
}

// unsettled describes what is not in its final state. It returns nil when each claim is bound, no operation is in progress,
// and volumes and PersistentVolumes match one to one.
func (s state) unsettled() []string {
	var all []string
	add := func(format string, args ...any) { all = append(all, fmt.Sprintf(format, args...)) }
	byHandle := map[string]string{}
	for _, pv := range s.pvs {
		byHandle[pv.Spec.CSI.VolumeHandle] = pv.Name
		if pv.DeletionTimestamp != nil {
			add("PV %s is terminating with finalizers %v", pv.Name, pv.Finalizers)
		} else if pv.Status.Phase != corev1.VolumeBound {
			add("PV %s is %s", pv.Name, pv.Status.Phase)
		}
	}
	for _, volume := range s.volumes {
		if _, ok := byHandle[volume.ID]; !ok {
			add("volume %s (%s) has no PV", volume.ID, volume.Name)
		}
		delete(byHandle, volume.ID)
	}
	for _, handle := range slices.Sorted(maps.Keys(byHandle)) {
		add("PV %s has no volume %s", byHandle[handle], handle)
	}
	for _, lease := range s.leases {
		if op := lease.Annotations[wellknown.AnnOperation]; op != "" {
			add("Lease %s has the operation %s", lease.Name, op)
		}
	}
	for _, claim := range s.claims {
		_, marked := claim.Annotations[wellknown.AnnProvisioningInProgress]
		switch {
		case claim.DeletionTimestamp != nil:
			add("claim %s is terminating with finalizers %v", claim.Name, claim.Finalizers)
		case claim.Status.Phase != corev1.ClaimBound:
			add("claim %s is %s", claim.Name, claim.Status.Phase)
		case marked || slices.Contains(claim.Finalizers, wellknown.FinalizerProvisioningInProgress):
			add("claim %s is bound and still marked", claim.Name)
		}
	}
	return all
}

// repeatedDeletes describes the volumes that were deleted again after the sidecar had received a successful response.
// A repetition is allowed if the sidecar or the driver was restarted in between (interruptions). It is also allowed if the first call
// may have timed out for the sidecar only. Then about callTimeout lies between the two calls; other repetitions
// follow sooner, because the backoff is at most one second.
func repeatedDeletes(calls []memdriver.Call, interruptions []time.Time) []string {
	done := map[string]memdriver.Call{}
	var all []string
	for _, call := range calls {
		if call.Method != "DeleteVolume" || call.Code != codes.OK {
			continue
		}
		before, again := done[call.Key]
		allowed := call.Begin.Sub(before.Begin) >= callTimeout/2 ||
			slices.ContainsFunc(interruptions, func(at time.Time) bool { return at.After(before.Begin) && at.Before(call.Begin) })
		if again && !allowed {
			all = append(all, fmt.Sprintf("volume %s was deleted at %s and again at %s", call.Key,
				before.End.Format(timeFormat), call.Begin.Format(timeFormat)))
		}
		done[call.Key] = call
	}
	return all
}

// timedOutCalls counts the calls whose deadline passed before the driver responded. The driver may see them as canceled.
func timedOutCalls(calls []memdriver.Call) int {
	n := 0
	for _, call := range calls {
		left := call.Code == codes.DeadlineExceeded || call.Code == codes.Canceled
		if left && call.End.Sub(call.Begin) >= callTimeout*9/10 {
			n++
		}
	}
	return n
}

const timeFormat = "15:04:05.000"

// history lists the calls for a volume.
func history(calls []memdriver.Call, volume memdriver.Volume) string {
	var b strings.Builder
	for _, call := range calls {
		if call.Key == volume.Name || call.Key == volume.ID {
			fmt.Fprintf(&b, "  %s %s\n", call.Begin.Format(timeFormat), call)
		}
	}
	return b.String()
}
