package status

// This file describes the workloads, such as Deployments and DaemonSets, that run a sidecar.

import (
	"fmt"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// maxPodProblems is the number of pods per workload whose problem the report describes.
const maxPodProblems = 5

// newWorkloadReport describes the workload of a sidecar. health is that of this workload alone.
func newWorkloadReport(sidecar *locate.Deployed, health locate.Health) workloadReport {
	result := workloadReport{
		Kind:      string(sidecar.Kind),
		Namespace: sidecar.Pod.Namespace,
		Name:      sidecar.Name,
		Images:    sidecar.Images(),
		State:     health.State,
		Cause:     health.Cause,
		health:    health,
		isGuessed: sidecar.Guessed,
	}
	if sidecar.SharesPod() {
		result.Container = sidecar.Container.Name
	}

	readyPods := 0
	for _, pod := range sidecar.Pods {
		if workload.HasEnded(pod) {
			continue // An evicted pod can stay for a long time after it has been replaced.
		}
		result.Pods++
		fault := sidecar.Fault(pod)
		if fault.Kind == workload.NoFault {
			readyPods++
		} else if len(result.Problems) < maxPodProblems {
			result.Problems = append(result.Problems, fault.Cause)
		}
	}

	if sidecar.Replicas != nil {
		result.Pods = int(*sidecar.Replicas)
	}
	arePodsVisible := sidecar.PodsErr == nil || len(sidecar.Pods) > 0
	if arePodsVisible {
		result.ReadyPods = &readyPods
	}
	return result
}

// reportedRollouts is the set of workloads whose stalled rollout the report already mentions. With
// it, a workload that runs several sidecars gets only one warning.
type reportedRollouts map[*workload.Workload]bool

// warnOnce returns a warning for each of the sidecars' workloads whose rollout has stalled and isn't
// in the set yet, and adds the workload to the set. A stalled rollout is only a warning, because
// nothing is stuck as long as the old pods work.
func (reported reportedRollouts) warnOnce(now time.Time, sidecars ...*locate.Deployed) []string {
	var warnings []string
	for _, sidecar := range sidecars {
		rollout := sidecar.Rollout(sidecar.Pods, sidecar.Container.Name, now)
		if rollout.Stalled && !reported[sidecar.Workload] {
			warnings = append(warnings, rollout.Cause)
			reported[sidecar.Workload] = true
		}
	}
	return warnings
}

// killWarnings returns a warning for each of the sidecars that was recently killed, and looks healthy
// again. A sidecar that lacks memory only under load does so between any two kills.
func killWarnings(now time.Time, sidecars ...*locate.Deployed) []string {
	var warnings []string
	for _, sidecar := range sidecars {
		for _, pod := range sidecar.Pods {
			kill := workload.RecentKill(pod, sidecar.Container.Name, now)
			if kill != "" && sidecar.Fault(pod).Kind == workload.NoFault {
				warnings = append(warnings, fmt.Sprintf("container %s of pod %s has restarted: %s",
					sidecar.Container.Name, pod.Name, kill))
				break // The pods of a workload have the same limit.
			}
		}
	}
	return warnings
}
