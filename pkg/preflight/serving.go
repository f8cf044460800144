package preflight

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// serving answers whether this program serves the driver from the workload now. Both programs have the same image name
// and the same arguments, so Yes needs a proof from a running process.
func serving(s Settings, f Facts, works Answer) Answer {
	answer := func(verdict Verdict, format string, args ...any) Answer {
		return Answer{Verdict: verdict, Reason: fmt.Sprintf(format, args...)}
	}
	d, l := s.deployed, s.leadership(f)
	if f.leaders.leader.Holder != "" {
		l = f.leaders.leader
	}
	images := strings.Join(d.Images(), ", ")
	switch rollout := s.rollout(f); {
	case rollout.Cause != "":
		return answer(No, "%s", rollout.Cause)
	case f.leaders.rivalry.State == locate.Down:
		return answer(No, "%s", f.leaders.rivalry.Cause)
	case works.Verdict == No:
		return works
	case l.RunsOriginal(), l.RunsOriginal(d) && f.provisioningPod == "": // A log tells more than the name of an image.
		return answer(No, "external-provisioner serves the driver; the pods of %s have the image %s", d, images)
	case f.leaders.err != nil:
		return answer(Undecided, "another sidecar may serve the driver too: %v", f.leaders.err)
	case d.PodsErr != nil:
		return answer(Undecided, "%v", d.PodsErr)
	case l.Holder != "" && (l.Namespace != s.Namespace || len(d.Leaders(l)) == 0):
		return answer(No, "the leader lease in namespace %s is held by %s, which is no pod of %s", l.Namespace, l.Holder, d)
	}
	switch h := s.health(f); {
	case h.State != locate.Active && (s.LeaderElection || !h.Unproven):
		return answer(Undecided, "%s", h.Cause)
	case s.LeaderElection && l.PodAmong(d) == "":
		return answer(Yes, "a pod of %s holds the leader lease", d)
	case s.LeaderElection:
		return answer(Yes, "pod %s holds the leader lease", l.PodAmong(d))
	case slices.ContainsFunc(d.Pods, isStopping): // Without an election, it works until its last moment.
		return answer(Undecided, "an old pod of %s is still stopping, and may run external-provisioner", d)
	case f.provisioningPod != "":
		return answer(Yes, "it provisions in pod %s", f.provisioningPod)
	case f.logErr != nil:
		return answer(Undecided, "without leader election only the sidecar's log tells: %v", f.logErr)
	}
	return answer(Undecided, "the log of container %s (%s) does not show that csi-provisioner has begun to provision; "+
		"if it is rotated, restart the pods", d.Container.Name, images)
}

func isStopping(pod *corev1.Pod) bool { return pod.DeletionTimestamp != nil && !workload.HasEnded(pod) }

// beganToProvision matches what this program logs at any verbosity, as text or JSON, once it has its driver and its caches.
var beganToProvision = regexp.MustCompile(`(\] |"msg":)"Provisioning"[ ,].*workers`)

// findProvisioningPod returns a ready pod in which this program has begun to provision, "" for none. It is for a sidecar
// without leader election, which writes no Lease while it is idle. After a rollout all pods are alike, so one is asked.
func findProvisioningPod(ctx context.Context, client kubernetes.Interface, d *locate.Deployed) (string, error) {
	i := slices.IndexFunc(d.Pods, func(pod *corev1.Pod) bool { return d.Fault(pod).Kind == workload.NoFault })
	if i < 0 {
		return "", nil
	}
	pod := d.Pods[i]
	if probe := d.Container.ReadinessProbe; probe != nil && probe.HTTPGet != nil && probe.HTTPGet.Path == "/readyz" &&
		strings.HasSuffix(d.Options.HTTP.Endpoint(), ":"+portOf(d.Container, probe.HTTPGet.Port)) {
		return pod.Name, nil // external-provisioner does not serve that path.
	}
	const startOfLog int64 = 1 << 20
	request := client.CoreV1().Pods(pod.Namespace).GetLogs(pod.Name, &corev1.PodLogOptions{Container: d.Container.Name, LimitBytes: new(startOfLog)})
	result := request.Do(ctx)
	if err := result.Error(); err != nil {
		return "", fmt.Errorf("read the log of pod %s: %w", pod.Name, err)
	}
	if log, _ := result.Raw(); !beganToProvision.Match(log) {
		return "", nil
	}
	return pod.Name, nil
}
