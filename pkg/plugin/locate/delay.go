package locate

import (
	"fmt"
	"regexp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// This file finds out which delete delay is in force. A delete delay is the time for which the
// sidecar keeps a released volume before it deletes it. It is set by the sidecar's --delete-delay,
// or by an annotation of a StorageClass or a PersistentVolume.

// DeleteDelay returns the --delete-delay that is in force for the driver of these sidecars, or nil
// if it is unknown. All pods that can delete a volume must agree on it. The options of the calling
// command, which may be nil, count only if the arguments of those pods cannot be read or believed.
func (l Leadership) DeleteDelay(caller *options.Options, sidecars ...*Deployed) *time.Duration {
	if l.isContested {
		return nil // Any of the leaders may delete a volume.
	}
	isDisputed := l.isStranger || (l.hasCompetition && !l.Elected())
	isDoubted := func(sidecar *Deployed) bool { return sidecar.isDenied() || (isDisputed && sidecar.isUnreviewed()) }
	if slices.ContainsFunc(sidecars, isDoubted) {
		return l.delayOfCaller(caller) // Any tenant may have written those arguments.
	}
	return l.delayOfSidecars(caller, sidecars)
}

// delayOfSidecars is DeleteDelay for sidecars that are believed.
func (l Leadership) delayOfSidecars(caller *options.Options, sidecars []*Deployed) *time.Duration {
	delays := sets.New[time.Duration]()
	foundLeader := false
	for _, sidecar := range sidecars {
		deletingPods := sidecar.Leaders(l)
		switch {
		case l.Elected() && len(deletingPods) > 0:
			// Only the leader deletes volumes, so the workload's other pods don't matter.
			foundLeader = true
		case l.Elected() && sidecar.yieldsTo(l):
			continue
		case sidecar.isRollingOut():
			// Old and new pods may have different flags, and either may delete a volume.
			return nil
		case sidecar.PodsErr != nil && len(sidecar.Pods) == 0:
			return l.delayOfCaller(caller)
		default:
			// Any pod might do the work, including the next one that is created from the template.
			deletingPods = slices.DeleteFunc(slices.Clone(sidecar.Pods), workload.HasEnded)
			deletingPods = append(deletingPods, sidecar.Pod)
		}

		podDelays, readable := delaysOfPods(deletingPods, sidecar.Container.Name)
		if !readable {
			return l.delayOfCaller(caller)
		}
		delays.Insert(podDelays...)
	}

	leaderIsUnseen := l.Elected() && !foundLeader
	switch {
	case len(delays) == 0 || leaderIsUnseen:
		return l.delayOfCaller(caller)
	case len(delays) > 1:
		return nil // The pods disagree.
	}
	return &delays.UnsortedList()[0]
}

// yieldsTo reports whether the workload deletes nothing while another one holds the leader Lease.
func (d *Deployed) yieldsTo(leadership Leadership) bool {
	isStandby := d.usesLeaderElection() && d.LeaseNamespace() == leadership.Namespace
	return isStandby || d.hasNoPods()
}

// delayOfCaller returns the --delete-delay of the sidecar in this container, or else the one that
// the user gave to the command. It returns nil if there is neither.
func (l Leadership) delayOfCaller(caller *options.Options) *time.Duration {
	if caller == nil {
		return nil
	}

	// A standby says nothing about the leader, which may belong to another revision.
	runsInStandby := caller.Adopted && caller.Election.Enabled && !caller.IsOwnPod(l.Pod())
	if runsInStandby {
		return nil
	}
	if caller.Adopted || caller.IsSet("delete-delay") {
		return new(caller.Provisioning.DeleteDelay)
	}
	return nil
}

// delaysOfPods returns the values of --delete-delay with which the container was started in these
// pods. readable is false if the value of any pod cannot be determined.
func delaysOfPods(pods []*corev1.Pod, container string) (delays []time.Duration, readable bool) {
	var previousArgs []string
	for i, pod := range pods {
		sidecar, err := workload.AsStarted(pod, container)
		if err != nil || mayHideDelay(sidecar) {
			return nil, false
		}
		// A DaemonSet can have thousands of identical pods, whose arguments are parsed only once.
		if i > 0 && slices.Equal(previousArgs, sidecar.Args) {
			continue
		}

		opts, err := sidecar.Options(options.New(options.Environment{}))
		if err != nil {
			return nil, false
		}
		delays = append(delays, opts.Provisioning.DeleteDelay)
		previousArgs = sidecar.Args
	}
	return delays, true
}

// flagWithValue matches an argument of the form --name=value. Its group is the name.
var flagWithValue = regexp.MustCompile(`^--?([\w-]+)=`)

// mayHideDelay reports whether an argument whose value is unknown might set --delete-delay.
func mayHideDelay(sidecar *workload.Sidecar) bool {
	for _, arg := range sidecar.Args {
		match := flagWithValue.FindStringSubmatch(arg)
		setsOtherFlag := match != nil && match[1] != "delete-delay"
		if !setsOtherFlag && sidecar.Env.Unresolved(arg) != nil {
			return true
		}
	}
	return false
}

// IgnoredDelays returns a warning for each class of the driver that has a delete delay, sorted.
// Call it for a driver that external-provisioner serves, because that program ignores delays.
func IgnoredDelays(driver string, classes []*storagev1.StorageClass) []string {
	var warnings []string
	for _, class := range classes {
		if DriverOfProvisioner(class.Provisioner) == driver && Delays(class, 0) {
			warnings = append(warnings, fmt.Sprintf("the delete delay of StorageClass %s has no effect: "+
				"external-provisioner serves the driver, and deletes a volume together with its PVC", class.Name))
		}
	}
	slices.Sort(warnings)
	return warnings
}

// Delays reports whether csi-provisioner would keep the released volumes of a class for some time.
// flag is the value of --delete-delay.
func Delays(class *storagev1.StorageClass, flag time.Duration) bool {
	// Apply the sidecar's own rule to a made-up volume of the class that has just been released.
	released := &corev1.PersistentVolume{
		Spec: corev1.PersistentVolumeSpec{
			ClaimRef:                      &corev1.ObjectReference{UID: "any"},
			PersistentVolumeReclaimPolicy: ptr.Deref(class.ReclaimPolicy, corev1.PersistentVolumeReclaimDelete),
		},
		Status: corev1.PersistentVolumeStatus{Phase: corev1.VolumeReleased},
	}
	var anyTime time.Time
	settings := provisioning.Settings{DeleteDelay: flag}
	return settings.DeletionDelay(released, class, anyTime).Holds(anyTime)
}
