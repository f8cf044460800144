package locate

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// RunsOurs reports whether this program is confirmed to serve the driver of these sidecars. An image can have any name,
// so the proof must come from a running process: a Lease that it holds or, without leader election, a ProvisioningPod.
func (l Leadership) RunsOurs(sidecars ...*Deployed) bool {
	if l.Holder != "" {
		return !l.RunsOriginal()
	}
	running := slices.DeleteFunc(slices.Clone(sidecars), (*Deployed).hasNoPods)
	return len(running) > 0 && !slices.ContainsFunc(running, func(d *Deployed) bool {
		return d.ProvisioningPod() == "" || d.isRollingOut() || d.HasStoppingPod()
	})
}

// HasStoppingPod reports whether a pod is terminating. Without leader election, it keeps working until it exits.
func (d *Deployed) HasStoppingPod() bool {
	return slices.ContainsFunc(d.Pods, func(pod *corev1.Pod) bool { return pod.DeletionTimestamp != nil && !workload.HasEnded(pod) })
}

// ProvisioningPod returns a ready pod in which this program has begun to provision, or "". It is for a sidecar without
// leader election, which writes no Lease while it is idle. The proof is the readiness probe, or what ReadLog has found.
func (d *Deployed) ProvisioningPod() string {
	for _, pod := range d.witnesses() {
		c, err := workload.Container(&pod.Spec, d.Container.Name)
		if pod.Name == d.loggedBy || (err == nil && d.probesReadyz(c)) {
			return pod.Name
		}
	}
	return ""
}

// witnesses returns ready pods of a sidecar without leader election. After a rollout, one pod speaks for all, unless
// a wrapper may have started the sidecar in only one of the replicas.
func (d *Deployed) witnesses() (ready []*corev1.Pod) {
	if d.Options == nil || d.elects() {
		return nil
	}
	mayStandBy := workload.Wrapper(d.Container) != "" && d.Replicas != nil
	for _, pod := range d.Pods {
		if d.Fault(pod).Kind != workload.NoFault {
			continue
		}
		if ready = append(ready, pod); !mayStandBy {
			break
		}
	}
	return ready
}

// probesReadyz reports whether the readiness probe requests a path that external-provisioner does not serve.
func (d *Deployed) probesReadyz(c *corev1.Container) bool {
	probe := c.ReadinessProbe
	return probe != nil && probe.HTTPGet != nil && probe.HTTPGet.Path == "/readyz" &&
		strings.HasSuffix(d.Options.HTTP.Endpoint(), ":"+workload.PortOf(c, probe.HTTPGet.Port))
}

// beganToProvision matches what this program logs at any verbosity, as text or JSON, once it has its driver and its caches.
var beganToProvision = regexp.MustCompile(`(\] |"msg":)"Provisioning"[ ,].*workers`)

// IsOurLog reports whether a log shows that this program has begun to provision.
func IsOurLog(log []byte) bool { return beganToProvision.Match(log) }

// ReadLog reads the start of the pods' logs if ProvisioningPod has no other proof.
func (d *Deployed) ReadLog(ctx context.Context, client kubernetes.Interface) (failure error) {
	if d.ProvisioningPod() != "" {
		return nil
	}
	const startOfLog, patience = int64(1 << 20), 10 * time.Second
	ctx, cancel := context.WithTimeout(ctx, patience) // An unreachable kubelet must not use up the time of the command.
	defer cancel()
	for _, pod := range d.witnesses() {
		result := client.CoreV1().Pods(pod.Namespace).GetLogs(pod.Name, &corev1.PodLogOptions{Container: d.Container.Name, LimitBytes: new(startOfLog)}).Do(ctx)
		if err := result.Error(); err != nil {
			failure = fmt.Errorf("read the log of pod %s: %w", pod.Name, err)
		} else if log, _ := result.Raw(); IsOurLog(log) {
			d.loggedBy = pod.Name
			return nil
		}
	}
	return failure
}
