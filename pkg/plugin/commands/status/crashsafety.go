package status

// A sidecar is crash-safe if it records each CreateVolume operation in a Lease, so that the next
// process can finish the operation. This file infers that from the sidecar's arguments, its RBAC
// permissions, its Leases and its events.

import (
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
)

// evidenceLifetime is how long the write of a record, or a failure to write one, shows whether
// operations are recorded. The sidecar keeps an unused Lease for the same time.
const evidenceLifetime = 10 * time.Minute

// hasRecentRecord reports whether the last write of a record still counts as evidence.
func (d *driver) hasRecentRecord() bool {
	return d.lastRecordWrite().After(d.LeasesAsOf.Add(-evidenceLifetime))
}

// crashSafety returns the value of sidecarReport.CrashSafe and, unless that is "yes", the cause.
// The Program and Leader of described must be set.
func (d *driver) crashSafety(described *sidecarReport, sidecars []*locate.Deployed) (answer, cause string) {
	if described.Program == programExternalProvisioner {
		return crashSafeNo, "external-provisioner records no operations"
	}
	if obstacle := obstacleToRecording(sidecars); obstacle != "" {
		return crashSafeNo, obstacle
	}
	if failure := d.currentRecordFailure(); failure != nil {
		return crashSafeNo, failure.Message
	}
	if described.Program != programCSIProvisioner {
		return unknown, "no Lease shows which program is running"
	}
	if d.hasRecentRecord() {
		return crashSafeYes, ""
	}

	// Without a recent record, the permissions are the best evidence. But they show neither an
	// argument that turns the records off, nor a quota, which only the events on PVCs reveal.
	hasPermissions := arePermissionsReviewed(sidecars)
	areEventsVisible := d.eventsErr == nil && d.claimsErr == nil
	switch {
	case hasPermissions && areEventsVisible && areArgumentsVisible(sidecars):
		return crashSafeYes, ""
	case hasPermissions:
		return crashSafeLikely, "it has the RBAC permissions, but has had no recent operation, " +
			"and some of its arguments or events cannot be read"
	case described.Leader != "":
		return crashSafeLikely, "it can write its leader lease, but has had no recent operation"
	default:
		return unknown, "it has recorded no recent operation, and its RBAC permissions cannot be checked"
	}
}

// obstacleToRecording names the argument or the missing permissions that keep one of the sidecars
// from recording operations. It returns "" if no obstacle is known.
func obstacleToRecording(sidecars []*locate.Deployed) string {
	for _, sidecar := range sidecars {
		if sidecar.Options != nil && !sidecar.Options.Work.OperationLeases {
			return "--operation-leases=false"
		}
		if rights := sidecar.Rights; rights != nil && len(rights.DeniedLeases) > 0 {
			return "service account " + rights.Account + " is not allowed to " + strings.Join(rights.DeniedLeases, ", ")
		}
	}
	return ""
}

// arePermissionsReviewed reports whether there are sidecars, and the user could review the RBAC
// permissions of each.
func arePermissionsReviewed(sidecars []*locate.Deployed) bool {
	isUnreviewed := func(sidecar *locate.Deployed) bool { return sidecar.Rights == nil }
	return len(sidecars) > 0 && !slices.ContainsFunc(sidecars, isUnreviewed)
}

// areArgumentsVisible reports whether all arguments of all the sidecars could be read.
func areArgumentsVisible(sidecars []*locate.Deployed) bool {
	return !slices.ContainsFunc(sidecars, func(sidecar *locate.Deployed) bool { return sidecar.OptionsErr != nil })
}

// lastRecordWrite returns when a Lease for the driver's operations was last created or renewed.
// It returns the zero time if there is no such Lease.
func (d *driver) lastRecordWrite() time.Time {
	var last time.Time
	for _, lease := range d.Leases {
		if lease.Labels[wellknown.LabelOperationsOf] != d.name || d.IsStranger(d.name, lease) {
			continue
		}
		if created := lease.CreationTimestamp.Time; created.After(last) {
			last = created
		}
		if renewed := locate.Renewed(lease); renewed.After(last) {
			last = renewed
		}
	}
	return last
}

// currentRecordFailure returns the event about the last failure to record an operation. It returns
// nil if there is none, if the failure isn't recent, or if a record has been written since.
func (d *driver) currentRecordFailure() *corev1.Event {
	failure := d.lastRecordFailure()
	if failure == nil || d.now.Sub(failure.LastTimestamp.Time) >= evidenceLifetime {
		return nil
	}
	// An event's timestamp has whole seconds, so the failure may have happened up to a second later.
	if failure.LastTimestamp.Add(time.Second).Before(d.lastRecordWrite()) {
		return nil
	}
	return failure
}

// lastRecordFailure returns the newest OperationNotRecorded event on one of the driver's PVCs, or
// nil if there is none. Timestamps have whole seconds, so the message decides between equal ones.
func (d *driver) lastRecordFailure() *corev1.Event {
	var last *corev1.Event
	for _, events := range d.events {
		for _, event := range events {
			isNewer := last == nil ||
				cmp.Or(event.LastTimestamp.Compare(last.LastTimestamp.Time), cmp.Compare(last.Message, event.Message)) > 0
			if event.Reason == wellknown.EventOperationNotRecorded && isNewer && d.isAboutOwnClaim(event) {
				last = event
			}
		}
	}
	return last
}

// isAboutOwnClaim reports whether an event names an existing PVC of one of the driver's classes.
func (d *driver) isAboutOwnClaim(event *corev1.Event) bool {
	object := event.InvolvedObject
	claim := d.claims[types.NamespacedName{Namespace: object.Namespace, Name: object.Name}]
	return claim != nil && d.Classes.DriverOf(claim) == d.name
}
