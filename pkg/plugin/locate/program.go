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

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// This file tells which program a sidecar runs: this one, or the original external-provisioner that
// it replaces. The images of both have the same name, so the best proof comes from a running process.

const (
	// logLimitBytes is how much ReadLog reads from the start of each log.
	logLimitBytes int64 = 1 << 20
	// logTimeout keeps an unreachable kubelet from using up the time of the whole command.
	logTimeout = 10 * time.Second
)

// Serving returns which program serves the driver of these sidecars, and with which --delete-delay.
// caller is as for DeleteDelay.
func (l Leadership) Serving(caller *options.Options, sidecars ...*Deployed) retention.Serving {
	serving := retention.Serving{HasRival: l.hasRival(sidecars), DelayFlag: l.DeleteDelay(caller, sidecars...)}
	switch {
	case l.RunsOriginal(sidecars...):
		serving.Program = retention.ExternalProvisioner
	case l.RunsOurs(sidecars...):
		serving.Program = retention.CSIProvisioner
	}
	return serving
}

// RunsOurs reports whether this program is confirmed to serve the driver of these sidecars. An image
// can have any name, so the proof must come from a running process: a Lease that it holds or,
// without leader election, a ProvisioningPod.
func (l Leadership) RunsOurs(sidecars ...*Deployed) bool {
	if l.Holder != "" && !election.IsOwnProgram(l.Holder) {
		return false
	}
	return l.leaseProvesOurs(sidecars) || (podsProveOurs(sidecars) && !l.hasCompetition)
}

// hasRival reports whether a running process claims to be this program, but another Lease or sidecar
// keeps RunsOurs from confirming that.
func (l Leadership) hasRival(sidecars []*Deployed) bool {
	isClaimed := l.hasOurProcess || election.IsOwnProgram(l.Holder) || podsProveOurs(sidecars)
	return isClaimed && !l.RunsOurs(sidecars...)
}

// leaseProvesOurs reports whether this program holds the Lease, and nothing speaks against its holder.
func (l Leadership) leaseProvesOurs(sidecars []*Deployed) bool {
	isDeniedHolder := func(sidecar *Deployed) bool {
		// With a kubeconfig of its own, a sidecar doesn't need the permissions of its service account.
		usesAccount := sidecar != nil && sidecar.Options != nil && !sidecar.Options.OwnKubeconfig
		return usesAccount && sidecar.isDenied() && len(sidecar.Leaders(l)) > 0
	}
	return election.IsOwnProgram(l.Holder) && !l.isStranger && !slices.ContainsFunc(sidecars, isDeniedHolder)
}

// podsProveOurs reports whether there are sidecars with pods, and each of them has a ProvisioningPod.
func podsProveOurs(sidecars []*Deployed) bool {
	confirmed := false
	for _, sidecar := range sidecars {
		if sidecar.hasNoPods() {
			continue
		}
		if sidecar.isDenied() {
			return false // Any tenant can imitate the probe and the log.
		}
		// An old pod that is still running or stopping may run the other program.
		if sidecar.ProvisioningPod() == "" || sidecar.isRollingOut() || sidecar.HasStoppingPod() {
			return false
		}
		confirmed = true
	}
	return confirmed
}

// RunsOriginal reports whether external-provisioner is known to serve the driver of these sidecars.
// A nil sidecar stands for one that cannot be seen.
func (l Leadership) RunsOriginal(sidecars ...*Deployed) bool {
	// The holder of a Lease tells more than an image, whose name is the same for both programs.
	if l.Holder != "" && !election.IsOwnProgram(l.Holder) {
		return true
	}
	// Only a real sidecar that is running outweighs a stranger's Lease. Otherwise either may be right.
	isRealAndRunning := func(d *Deployed) bool { return d != nil && d.access == accessPermitted && !d.hasNoPods() }
	if l.Holder != "" && (!l.isStranger || !slices.ContainsFunc(sidecars, isRealAndRunning)) {
		return false
	}
	return len(sidecars) > 0 && !slices.ContainsFunc(sidecars, mayRunThisProgram)
}

// originalImage matches images from the registries of Kubernetes, and from mirrors that keep the path.
var originalImage = regexp.MustCompile(`(^|/)(sig-storage|k8scsi|kubernetes-csi|eks-distro)/`)

// mayRunThisProgram reports whether a sidecar, which may be nil, could be this program.
func mayRunThisProgram(sidecar *Deployed) bool {
	if sidecar == nil || sidecar.ProvisioningPod() != "" {
		return true
	}
	return slices.ContainsFunc(sidecar.Images(), func(image string) bool { return !originalImage.MatchString(image) })
}

// ProvisioningPod returns the name of a ready pod in which this program has begun to provision, or
// "" if none is known. It is for a sidecar without leader election, which writes no Lease while it is
// idle. The proof is the readiness probe, or what ReadLog has found.
func (d *Deployed) ProvisioningPod() string {
	for _, pod := range d.podsToExamine() {
		if pod.Name == d.confirmedByLog || d.probesReadyz(pod) {
			return pod.Name
		}
	}
	return ""
}

// podsToExamine returns the ready pods that can show which program the sidecar runs. It returns none
// unless the sidecar is known to run without leader election.
func (d *Deployed) podsToExamine() []*corev1.Pod {
	if d.Options == nil || d.usesLeaderElection() {
		return nil
	}

	// After a rollout, one pod is representative of all. The exception is a wrapper program, which may
	// have started the sidecar in only one of the replicas.
	needsAllPods := workload.Wrapper(d.Container) != "" && d.Replicas != nil
	var ready []*corev1.Pod
	for _, pod := range d.Pods {
		if d.Fault(pod).Kind != workload.NoFault {
			continue
		}
		ready = append(ready, pod)
		if !needsAllPods {
			break
		}
	}
	return ready
}

// probesReadyz reports whether the sidecar's readiness probe in the pod requests /readyz from the
// sidecar's own port. external-provisioner does not serve that path, so it would never become ready.
func (d *Deployed) probesReadyz(pod *corev1.Pod) bool {
	container, err := workload.Container(&pod.Spec, d.Container.Name)
	if err != nil {
		return false
	}

	probe := container.ReadinessProbe
	if probe == nil || probe.HTTPGet == nil || probe.HTTPGet.Path != "/readyz" {
		return false
	}
	return strings.HasSuffix(d.Options.HTTP.Endpoint(), ":"+workload.PortOf(container, probe.HTTPGet.Port))
}

// beganToProvision matches the line that this program logs once it has connected to its driver and
// filled its caches. The line appears at any verbosity, as text or as JSON.
var beganToProvision = regexp.MustCompile(`(\] |"msg":)"Provisioning"[ ,].*workers`)

// IsOurLog reports whether a log shows that this program has begun to provision.
func IsOurLog(log []byte) bool {
	return beganToProvision.Match(log)
}

// ReadLog searches the start of the pods' logs for proof that they run this program, unless
// ProvisioningPod has proof already. If it finds none, it returns the last error of reading a log,
// or nil if there was no error.
func (d *Deployed) ReadLog(ctx context.Context, client kubernetes.Interface) error {
	if d.ProvisioningPod() != "" {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()

	var lastErr error
	for _, pod := range d.podsToExamine() {
		logOptions := &corev1.PodLogOptions{Container: d.Container.Name, LimitBytes: new(logLimitBytes)}
		result := client.CoreV1().Pods(pod.Namespace).GetLogs(pod.Name, logOptions).Do(ctx)
		if err := result.Error(); err != nil {
			lastErr = fmt.Errorf("read the log of pod %s: %w", pod.Name, err)
			continue
		}
		if log, _ := result.Raw(); IsOurLog(log) {
			d.confirmedByLog = pod.Name
			return nil
		}
	}
	return lastErr
}
