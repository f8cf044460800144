package check

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

// The plugin does this before it runs a command, and these tests print answers without one.
func init() { query.RememberCommands() }

func TestOutput(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*Settings, *ClusterFacts){
		"healthy":  func(*Settings, *ClusterFacts) {},
		"wide":     func(*Settings, *ClusterFacts) {},
		"original": func(_ *Settings, f *ClusterFacts) { f.Lease.Spec.HolderIdentity = &f.Pod.Name },
		"problems": func(s *Settings, f *ClusterFacts) {
			s.DrainTimeout, f.Lease.Spec.HolderIdentity = time.Minute, nil
			f.Rights = append(f.Rights, Rights{requiredRole: s.leaseRoles()[0], Denied: []string{"get/create/update leases"}})
			f.Classes[1].Labels = map[string]string{wellknown.AnnRebind: "true"}
			status := &f.Pod.Status.ContainerStatuses[0]
			status.Ready, status.State.Terminated = false, &corev1.ContainerStateTerminated{ExitCode: 1}
		},
	} {
		s, f := healthyWorkload()
		s.Driver, s.Lease, s.Workload.Ref = "block.csi.example.com", "block-csi-example-com", workload.Ref{Kind: workload.StatefulSet, Name: "controller"}
		f.Pod.Namespace, f.Pod.Name, s.deployed.Container.Image = s.Namespace, "controller-0", "example.com/csi-provisioner:v1"
		f.Lease.Namespace, f.Lease.Spec.HolderIdentity = s.Namespace, new("controller-0_0123456789abcdef")
		f.Classes = []storagev1.StorageClass{
			*fixture.Class("protected").Provisioner(s.Driver).Annotation(wellknown.AnnDeleteDelay, "72h").Obj(),
			*fixture.Class("standard").Provisioner(s.Driver).Obj(),
		}
		change(&s, &f)
		a := checkAnswer{Driver: s.Driver}
		a.Evaluate(s, f)
		a.Serving, a.deletionRows = new(servingAnswer(s, f, a.Works)), a.checkRetention(s, f)
		if f.lacksLeaseRole() {
			a.printRightsCommand = hint.Spell(hint.PluginName + " check statefulset/controller -n ns --print-rights")
		}
		page := query.Page{Terminal: 80}
		a.WriteTable(&page, name == "wide")
		golden.Compare(t, "testdata/"+name+".golden", page.String())
		if lines := strings.Count(page.String(), "\n"); name == "healthy" && lines > 22 {
			t.Errorf("%d lines and two prompts do not fit a screen of 24", lines)
		}
	}
}

func TestStatusIsNotSuggestedInTheSidecarsContainer(t *testing.T) {
	t.Parallel()
	var page query.Page
	checkAnswer{inSidecarContainer: true}.WriteTable(&page, false)
	if got := page.String(); strings.Contains(got, hint.PluginName+" status") || !strings.Contains(got, "workstation") {
		t.Errorf("the output is:\n%s", got)
	}
}
