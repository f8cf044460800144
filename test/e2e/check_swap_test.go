package e2e

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// The printed rights let the account of an old chart rebind, also after those of a second driver were applied for it.
func TestPrintedRightsAreEnoughToRebind(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it applies and removes roles for two drivers")
	s, ws, checkCommand, template := workloadCase{
		denied: []string{"leases", "namespaces", "patch persistentvolumes", "get storageclasses", "update persistentvolumeclaims"},
		class:  fixture.Class("kept").Annotation(wellknown.AnnDeleteDelay, "3d").Annotation(wellknown.AnnRebind, "true"),
	}.install(t)
	pod := s.createReadyPodOf(s.Namespace, template)
	ws.Run(checkCommand + " --print-role | kubectl apply -f -")
	waitForRights(t, s.World, "limited", shippedRights(t, "../swap/rbac.yaml"))
	before := ws.Check(checkCommand, check.Partly, check.Yes)
	wantOutput(t, before, "\n  kubectl csi-provisioner check deployment/csi-provisioner -n "+s.Namespace+" --print-rights\n")
	wantOutput(t, before, "\n  kubectl csi-provisioner status\n")
	wantOutput(t, before, "might not be enforced")
	ws.Run(checkCommand + " --print-role | kubectl delete -f -")
	ws.Run(ws.Command(migrationPage, "kubectl csi-provisioner check .* --print-rights"))

	other := newWorld(t)
	deployments := s.Client.AppsV1().Deployments(s.Namespace)
	second := must[*appsv1.Deployment](t)(deployments.Get(t.Context(), ws.Values["NAME"], metav1.GetOptions{}))
	second.ObjectMeta = metav1.ObjectMeta{Name: "second"}
	cluster.Create(t, deployments.Create, second)
	printSecond := "kubectl csi_provisioner check deploy/second --print-rights -n " + s.Namespace + " --driver=" + other.Driver.Name()
	if code, output := ws.Try(printSecond); code != 1 || strings.Contains(output, "kind:") {
		t.Errorf("exit code %d for a driver without classes, want 1 and no roles", code)
	}
	other.Class(t, fixture.Class("delayed").Annotation(wellknown.AnnDeleteDelay, "1h"))
	if output := ws.Run(printSecond + " -o json | kubectl apply -f -"); strings.Count(output, " created") != 4 {
		t.Error("the second driver has no four objects of its own")
	}

	waitForRights(t, s.World, "limited", rights{cluster: []deploy.Right{{Verb: "get", Resource: "namespaces"}}})
	s.sidecar = sidecar.Start(t, s.containerOptions(pod, 0))
	for range 2 {
		s.Claim(t, fixture.Claim("data").Class(s.className))
		s.Bound(t, "data")
		ws.Run("kubectl delete pvc data -n " + s.Namespace)
	}
	if volumes := s.Driver.Volumes(); len(volumes) != 1 || len(s.Driver.Calls("DeleteVolume")) > 0 {
		t.Errorf("the driver has %v, want one volume for both claims", volumes)
	}
	s.Claim(t, fixture.Claim("mistaken").Class(s.className).Annotation(wellknown.AnnDeleteDelay, "30d"))
	after := ws.Check(checkCommand, check.Yes, check.Yes)
	wantOutput(t, after, "kept for 72h; rebinds")
	wantOutput(t, after, "PVC "+s.Namespace+"/mistaken: annotation")
	if strings.Contains(after, "--print-r") || strings.Contains(after, "might not be enforced") {
		t.Error("check asks for rights that are there, or does not see the sidecar")
	}
}

// The nodes have no topology keys, as with NFS, and the new pod has provisioned nothing yet.
func TestCheckRightAfterASwap(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it lets --wait expire")
	for works, announcesTopology := range map[check.Verdict]bool{check.Yes: false, check.Undecided: true} {
		t.Run(string(works), func(t *testing.T) {
			t.Parallel()
			s, ws, checkCommand, template := workloadCase{
				driver: memdriver.Config{Habits: memdriver.Habits{AlwaysTopology: announcesTopology}},
				args:   []string{"--immediate-topology"}, prepare: registerPlainDriver,
			}.install(t)
			pod := s.createReadyPodOf(s.Namespace, template)
			if code, _ := ws.Try(checkCommand + " --serving --until-yes --wait=2s"); code != 1 {
				t.Errorf("exit code %d without a sidecar, want 1", code)
			}
			s.sidecar = sidecar.Start(t, s.containerOptions(pod, 0))
			ws.Check(ws.Command(migrationPage, "kubectl csi-provisioner check .* --until-yes"), works, check.Yes)
		})
	}
}

func TestFlagIsAddedWithoutAValueOfTheChart(t *testing.T) {
	t.Parallel()
	s, ws, checkCommand, template := workloadCase{}.install(t)
	s.createReadyPodOf(s.Namespace, template)
	ws.Values["INDEX"], ws.Values["FLAG"] = "0", "--operation-leases=false"
	ws.Run(ws.Command("reference/swap.md", "kubectl patch deploy/"))
	ws.Check(checkCommand, check.Yes, check.No)
}
