package e2e

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
)

// settingWarnings waits for a Warning about the settings of an object, and returns all of them.
func (s *environment) settingWarnings(namespace, name string) (found []corev1.Event) {
	s.t.Helper()
	await.Eventually(s.t, name+" has a Warning", func(ctx context.Context) (bool, error) {
		list, err := s.Client.CoreV1().Events(namespace).List(ctx, metav1.ListOptions{
			FieldSelector: "type=Warning,reason=InvalidSetting,involvedObject.name=" + name,
		})
		if err != nil {
			return false, err
		}
		found = list.Items
		return len(found) > 0, nil
	})
	return found
}

func TestMistakenSettingsAreToldBeforeADeletion(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "many commands")
	const key, ignored = wellknown.AnnDeleteDelay, "its volume is deleted immediately."
	c := newOnCall(t, memdriver.Config{})
	c.startDeployment()
	var inStatus []string
	for name, tc := range map[string]struct {
		class      *fixture.ClassBuilder
		want, fate string
	}{
		"underscore": {fixture.Class("a").Annotation("provisioner.storage.kubernetes.io/delete_delay", "72h"), `delete_delay" has no effect`, ignored},
		"word":       {fixture.Class("b").Annotation("provisioner.storage.kubernetes.io/deletion-delay", "72h"), `deletion-delay" has no effect`, ignored},
		"domain":     {fixture.Class("c").Annotation("provisioner.storage.k8s.io/delete-delay", "72h"), `k8s.io/delete-delay" has no effect`, ignored},
		"parameter":  {fixture.Class("d").Parameter(key, "72h"), `parameter "` + key, ignored},
		"label":      {fixture.Class("e"), `label "` + key, ignored},
		"claim":      {fixture.Class("f"), "has no effect on a PVC", ignored},
		"value":      {fixture.Class("g").Annotation(key, "72"), `invalid value "72"`, "is kept until the invalid delay"},
	} {
		class := c.Class(t, tc.class)
		claim, namespace, object := fixture.Claim(name).Class(class), metav1.NamespaceDefault, class
		switch name {
		case "claim":
			claim.Annotation(key, "72h")
			namespace, object = c.Namespace, name
		case "label":
			manual.NewWorkstation(t, c.World).Run("kubectl label storageclass " + class + " " + key + "=72h")
		}
		c.Claim(t, claim)
		c.Bound(t, name)
		if got := c.settingWarnings(namespace, object); len(got) != 1 || got[0].Count != 1 || !strings.Contains(got[0].Message, tc.want) {
			t.Errorf("%s: got %v, want one Warning with %q", name, got, tc.want)
		}
		c.prints(explainClaimDoc, name, "is not waiting for anything", tc.want, key, tc.fate)
		inStatus = append(inStatus, regexp.QuoteMeta(tc.want))
	}
	statusShows(t, manual.NewWorkstation(t, c.World), " --driver="+c.Driver.Name(), 0, inStatus...)
}

func TestProtectionIsPromisedOnlyWhileOurSidecarServes(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it runs the command many times")
	c := newOnCall(t, memdriver.Config{})
	class := c.Class(t, fixture.Class("c").Annotation(wellknown.AnnRebind, "true"))
	ws, only := manual.NewWorkstation(t, c.World), " --driver="+c.Driver.Name()
	statusShows(t, ws, only, 0, class+" deleted immediately unless .*--delete-delay, which is unknown", "might not be enforced")

	c.startDeployment("--delete-delay=3d")
	c.Claim(t, fixture.Claim("data").Class(class))
	_, pv := c.Bound(t, "data")
	statusShows(t, ws, only, 0, class+" kept for 72h; rebinds$")
	for _, doc := range []docCommand{explainClaimDoc, explainInPodDoc} {
		if got := c.run(doc, "data"); !strings.Contains(got, "is kept for 72h; rebinds") || strings.Contains(got, "might not be enforced") {
			t.Errorf("got %q", got)
		}
	}
	ws.Run("kubectl delete --wait=false pv " + pv.Name)
	c.explains("data", "deleted immediately, because its PersistentVolume is being deleted")

	c.Claim(t, fixture.Claim("kept").Class(class))
	c.Bound(t, "kept")
	c.pod.Stop(await.Patience)
	c.prints(explainClaimDoc, "kept", "might not be enforced")
	if got := c.run(explainClaimDoc, "data"); strings.Contains(got, "might not be enforced") {
		t.Errorf("an immediate deletion is doubted: %q", got)
	}
}

func TestExplainNamesEarlierVolumesAndTheSpaceThatTheyHold(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it runs the command many times")
	c := newOnCall(t, memdriver.Config{CapacityBytes: 2 << 30})
	c.startDeployment("--delete-delay=24h")
	ws := manual.NewWorkstation(t, c.World)
	pv := c.releaseNew("data", c.defaultClass())
	deadline := pv.Status.LastPhaseTransitionTime.Add(24 * time.Hour).UTC().Format(time.RFC3339)
	explain := "kubectl csi_provisioner explain data -n " + c.Namespace
	code, gone := ws.Try(explain)
	if code != 1 {
		t.Errorf("exit code %d for a claim that is gone, want 1", code)
	}
	wantOutput(t, gone, deadline)
	wantOutput(t, gone, "undelete pv/"+pv.Name)

	c.Claim(t, fixture.Claim("data").Class(c.Class(t, fixture.Class("another"))))
	c.Bound(t, "data")
	c.explains("data", "left behind PersistentVolume "+pv.Name, deadline)

	const held = "ResourceExhausted while 1 released volume with 1Gi is waiting"
	c.Claim(t, fixture.Claim("more").Class(c.defaultClass()))
	c.Event(t, "more", "ProvisioningFailed")
	c.explains("more", held)
	statusShows(t, ws, " --driver="+c.Driver.Name(), 1, held)

	command := regexp.MustCompile(`kubectl .* undelete .*`).FindString(ws.Run(explain))
	ws.Run(command + " --as-claim saved")
	if _, saved := c.Bound(t, "saved"); saved.UID != pv.UID {
		t.Errorf("the printed command has brought %s back, want %s", saved.Name, pv.Name)
	}
}

// The scheduler selects a node while no sidecar runs. Then one claim gets its volume in another zone back.
func TestPodWhoseVolumesExcludeEachOther(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it waits for the scheduler three times")
	c := newOnCall(t, memdriver.Config{Topology: map[string]string{zoneKey: "a"}})
	c.createZones("a", "b")
	c.startDeployment()
	ws, only := manual.NewWorkstation(t, c.World), " --driver="+c.Driver.Name()
	nodeA, nodeB := c.Namespace+"-a", c.Namespace+"-b"
	ws.Run("kubectl label node " + nodeA + " " + nodeB + " test=" + c.Namespace)
	data := fixture.Claim("data").Class(c.Class(t, rebindingClass("always").WaitForFirstConsumer()))
	logs := fixture.Claim("logs").Class(c.Class(t, fixture.Class("plain").WaitForFirstConsumer()))
	deploy := func(claims ...*fixture.ClaimBuilder) {
		for _, claim := range claims {
			c.Claim(t, claim)
		}
		c.Pod(t, &corev1.Pod{Name: "app", Spec: corev1.PodSpec{
			NodeSelector: map[string]string{"test": c.Namespace}, TerminationGracePeriodSeconds: new(int64(0)),
			Tolerations: []corev1.Toleration{{Key: corev1.TaintNodeNotReady, Operator: corev1.TolerationOpExists}},
			Containers:  []corev1.Container{{Name: "a", Image: "none"}},
			Volumes:     []corev1.Volume{{Name: "data", VolumeSource: claimSource("data")}, {Name: "logs", VolumeSource: claimSource("logs")}},
		}})
	}
	awaitNodeA := func() {
		await.Eventually(t, "the pod is on "+nodeA, func(ctx context.Context) (bool, error) {
			pod, err := c.Client.CoreV1().Pods(c.Namespace).Get(ctx, "app", metav1.GetOptions{})
			return err == nil && pod.Spec.NodeName == nodeA, err
		})
	}
	ws.Run("kubectl cordon " + nodeB)
	deploy(data, logs)
	awaitNodeA()
	_, earlier := c.Bound(t, "data")
	ws.Run("kubectl cordon " + nodeA + " && kubectl uncordon " + nodeB)
	ws.Run("kubectl delete pod/app pvc/data pvc/logs -n " + c.Namespace)
	c.waitForRelease(earlier.Name)

	c.pod.Stop(await.Patience)
	deploy(data, logs)
	c.waitForAnnotation("logs", wellknown.AnnSelectedNode, true)
	c.restartPod()
	c.Bound(t, "data")
	c.Bound(t, "logs")
	ws.Run("kubectl uncordon " + nodeA)
	told := []string{"both PVC data and PVC logs", "If the new PVC logs is still empty", "can erase"}
	c.prints(explainClaimDoc, "data", append(told, "is blocked")...)
	c.prints(explainClaimDoc, "logs", told...)
	wantOutput(t, c.run(explainAllDoc, "", strings.TrimSpace(only)), told[1])
	statusShows(t, ws, only, 1, append(told, "^Stuck: 1 pod")...)

	ws.Run("kubectl delete pvc/logs pod/app -n " + c.Namespace)
	deploy(logs)
	awaitNodeA()
	if _, pv := c.Bound(t, "data"); pv.UID != earlier.UID {
		t.Errorf("the claim has %s, want %s", pv.Name, earlier.Name)
	}
	statusShows(t, ws, only, 0, "^Nothing is stuck")
}

func TestExplainKnowsThatAClaimGetsTheVolumeThatItNames(t *testing.T) {
	t.Parallel()
	c := newOnCall(t, memdriver.Config{})
	c.startDeployment()
	class := c.Class(t, rebindingClass("true"))
	fits, small := c.releaseNew("fits", class), c.releaseNew("large", class)
	c.pod.Stop(await.Patience)
	c.Claim(t, fixture.Claim("fits").Class(class).Volume(fits.Name))
	c.Claim(t, fixture.Claim("large").Class(class).Volume(small.Name).Size("5Gi"))
	c.prints(explainClaimDoc, "fits", "is blocked", "sidecar", "It gets PersistentVolume "+fits.Name)
	c.prints(explainClaimDoc, "large", "is blocked", "does not fit", "cannot get another one")
}
