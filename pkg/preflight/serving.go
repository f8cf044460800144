package preflight

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
)

// serving answers whether this program serves the driver from the workload now. Both programs have the same image name
// and the same arguments, so Yes needs a proof from a running process.
func serving(s Settings, f Facts, works Answer) Answer {
	answer := func(verdict Verdict, format string, args ...any) Answer {
		return Answer{Verdict: verdict, Reason: fmt.Sprintf(format, args...)}
	}
	d, l := s.deployed, s.leader(f)
	images := strings.Join(d.Images(), ", ")
	switch rollout := s.rollout(f); {
	case rollout.Cause != "":
		return answer(No, "%s", rollout.Cause)
	case f.leaders.rivalry.State == locate.Down:
		return answer(No, "%s", f.leaders.rivalry.Cause)
	case works.Verdict == No:
		return works
	case l.RunsOriginal(d):
		return answer(No, "external-provisioner serves the driver; the pods of %s have the image %s", d, images)
	case f.leaders.err != nil:
		return answer(Undecided, "another sidecar may serve the driver too: %v", f.leaders.err)
	case d.PodsErr != nil:
		return answer(Undecided, "%v", d.PodsErr)
	case l.Holder != "" && (l.Namespace != s.Namespace || len(d.Leaders(l)) == 0):
		return answer(No, "the leader lease in namespace %s is held by %s, which is not a pod of %s", l.Namespace, l.Holder, d)
	}
	switch h := s.health(f); {
	case h.State != locate.Active && (s.LeaderElection || !h.Unproven):
		return answer(Undecided, "%s", h.Cause)
	case s.LeaderElection && l.PodAmong(d) == "":
		return answer(Yes, "a pod of %s holds the leader lease", d)
	case s.LeaderElection:
		return answer(Yes, "pod %s holds the leader lease", l.PodAmong(d))
	case d.HasStoppingPod():
		return answer(Undecided, "an old pod of %s is still stopping, and may run external-provisioner", d)
	case l.RunsOurs(d):
		return answer(Yes, "it provisions in pod %s", cmp.Or(d.ProvisioningPod(), l.Pod()))
	case f.logErr != nil:
		return answer(Undecided, "without leader election, only the sidecar's log can confirm it: %v", f.logErr)
	}
	return answer(Undecided, "the log of container %s (%s) does not show that csi-provisioner has begun to provision; "+
		"if the log was rotated, restart the pods", d.Container.Name, images)
}

// leader returns who leads the driver in any namespace.
func (s Settings) leader(f Facts) locate.Leadership {
	if f.leaders.leader.Holder != "" {
		return f.leaders.leader
	}
	return s.leadership(f)
}
