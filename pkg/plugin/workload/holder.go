package workload

import (
	"regexp"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
)

// This file matches the holderIdentity of a Lease with pods and workloads. An identity normally
// begins with the name of the holder's pod, which may be followed by "_" and a suffix.

// identityWithoutPod matches the holderIdentity of external-provisioner v3.2 to v6.1, which consists
// of a time, a random number and the name of the driver.
var identityWithoutPod = regexp.MustCompile(`^\d{13}-\d{1,4}-`)

// PodOf returns the name of the pod in the holderIdentity of a Lease, or "" if it contains none.
func PodOf(identity string) string {
	if identityWithoutPod.MatchString(identity) {
		return ""
	}
	pod, _, _ := strings.Cut(identity, "_")
	return pod
}

// Holds reports whether the holderIdentity of a Lease is that of a process in the pod.
func Holds(pod *corev1.Pod, identity string) bool {
	holder := PodOf(identity)
	if holder == "" {
		return false
	}

	// An identity may have "-" in place of characters such as ".", so both sides are normalized.
	holder = election.LeaseName(holder)
	if holder == election.LeaseName(pod.Name) {
		return true
	}

	// external-provisioner uses the hostname, which is the name of the node with hostNetwork.
	return pod.Spec.HostNetwork && holder == election.LeaseName(pod.Spec.NodeName)
}

// podNameSuffixes match what each kind of workload appends to its own name to name a pod.
var podNameSuffixes = map[Kind]*regexp.Regexp{
	Deployment:  regexp.MustCompile(`^-[a-z0-9]{5,10}-[a-z0-9]{5}$`),
	StatefulSet: regexp.MustCompile(`^-\d+$`),
	DaemonSet:   regexp.MustCompile(`^-[a-z0-9]{5}$`),
	Pod:         regexp.MustCompile(`^$`),
}

// Held reports whether the holderIdentity of a Lease looks like that of one of the workload's pods.
// It compares only names, so it also recognizes a pod that no longer exists.
func (w *Workload) Held(identity string) bool {
	workloadName := strings.ReplaceAll(w.Name, ".", "-")
	suffix, hasPrefix := strings.CutPrefix(PodOf(identity), workloadName)
	return hasPrefix && podNameSuffixes[w.Kind].MatchString(suffix)
}
