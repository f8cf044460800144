package e2e

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// undoCommands returns the kubectl commands in the JSON of explain: a patch, and two that create the claim.
func (c *onCall) undoCommands(t *testing.T, pvName string) []string {
	t.Helper()
	explained, _ := ask[struct{ Undo []string }](t, c.Cluster.Kubeconfig(), "explain", "pv/"+pvName, "--request-timeout=1m")
	if len(explained.Undo) != 3 || strings.Count(strings.Join(explained.Undo, " "), "--request-timeout=") != strings.Count(strings.Join(explained.Undo, " "), "kubectl ") {
		t.Fatalf("want three commands with the flag in each call of kubectl, got %q", explained.Undo)
	}
	return explained.Undo
}

func TestPrintedCommandsBringTheDataOfADeletedNamespaceBack(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "the deletion of a namespace")
	c := newOnCall(t, memdriver.Config{})
	c.startDeployment("--delete-delay=24h")
	app := *c.World
	app.Namespace = c.createNamespace()
	app.Claim(t, fixture.Claim("data").Class(c.defaultClass()).Size("3Gi").Block().Modes(corev1.ReadWriteMany))
	old, pv := app.Bound(t, "data")
	ws := manual.NewWorkstation(t, c.World)
	ws.Run("kubectl delete --wait=false namespace " + app.Namespace)
	await.Eventually(t, "the namespace is gone", func(ctx context.Context) (bool, error) {
		_, err := c.Client.CoreV1().Namespaces().Get(ctx, app.Namespace, metav1.GetOptions{})
		return apierrors.IsNotFound(err), sidecar.IgnoreNotFound(err)
	})
	c.waitForRelease(pv.Name)

	only := "--driver=" + c.Driver.Name()
	statusShows(t, ws, " "+only, 0, "^Nothing is stuck", "1 waiting DeleteDelay")
	if all := c.run(explainAllDoc, "", only); !strings.Contains(all, "no deletion is stuck") || !strings.Contains(all, "1 released volume is waiting") {
		t.Error("-A takes the wait for a failure")
	}
	c.prints(explainVolumeDoc, pv.Name, "is waiting: the volume is kept until ", "24h after its release")

	for _, command := range c.undoCommands(t, pv.Name) {
		ws.Run(command)
	}
	if claim, again := app.Bound(t, "data"); claim.UID == old.UID || again.UID != pv.UID {
		t.Errorf("claim %s has PersistentVolume %s", claim.UID, again.Name)
	}
	if calls, volumes := c.Driver.Calls("DeleteVolume"), c.Driver.Volumes(); len(calls) > 0 || len(volumes) != 1 {
		t.Errorf("calls %v, volumes %v", calls, volumes)
	}
}

// The printed command and a second installation bring the data back.
func TestUndoAfterHelmUninstall(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it installs a chart twice")
	requireHelm(t)
	c := newOnCall(t, memdriver.Config{})
	c.startDeployment("--delete-delay=24h")
	ws := manual.NewWorkstation(t, c.World)
	ws.Write("app/Chart.yaml", "{apiVersion: v2, name: app, version: 1.0.0}")
	ws.Write("app/templates/claim.yaml", `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, storageClassName: `+c.defaultClass()+"}")
	install := "helm install app ./app -n " + c.Namespace
	ws.Run(install)
	old, pv := c.Bound(t, "data")
	ws.Run("helm uninstall app -n " + c.Namespace)
	c.waitForRelease(pv.Name)

	ws.Obey("kubectl csi-provisioner explain pv/" + pv.Name)
	ws.Run(install)
	if claim, again := c.Bound(t, "data"); claim.UID == old.UID || again.UID != pv.UID {
		t.Errorf("claim %s has PersistentVolume %s", claim.UID, again.Name)
	}
	if calls := c.Driver.Calls("DeleteVolume"); len(calls) > 0 {
		t.Errorf("calls %v", calls)
	}
}

// A restored claim that names the volume needs the patch alone.
func TestUndoForAClaimThatNamesTheVolume(t *testing.T) {
	t.Parallel()
	c := newOnCall(t, memdriver.Config{})
	c.startDeployment("--delete-delay=24h")
	c.Claim(t, fixture.Claim("data").Class(c.defaultClass()))
	_, pv := c.Bound(t, "data")
	c.DeleteClaim(t, "data")
	c.waitForRelease(pv.Name)
	c.Claim(t, fixture.Claim("data").Class(c.defaultClass()).Volume(pv.Name))

	ws := manual.NewWorkstation(t, c.World)
	ws.Run(c.undoCommands(t, pv.Name)[0])
	c.Bound(t, "data")
}

// A claim of another namespace does not hold the volume, so the administrator must learn by when to bind the two.
func TestUndoForAClaimOfAnotherNamespace(t *testing.T) {
	t.Parallel()
	c := newOnCall(t, memdriver.Config{})
	c.startDeployment("--delete-delay=24h")
	class := c.defaultClass()
	pv := c.releaseNew("data", class)
	other := *c.World
	other.Namespace = c.createNamespace()
	other.Claim(t, fixture.Claim("moved").Class(class).Volume(pv.Name))

	ws := manual.NewWorkstation(t, c.World)
	explained := strings.Join(strings.Fields(ws.Run("kubectl csi_provisioner explain pv/"+pv.Name)), " ")
	note := regexp.MustCompile(`PVC ` + other.Namespace + `/moved in another namespace (.*?) before then: (kubectl .*?]")`).FindStringSubmatch(explained)
	deadline := pv.Status.LastPhaseTransitionTime.Add(24 * time.Hour).UTC().Format(time.RFC3339)
	if note == nil || !strings.Contains(note[1], deadline) {
		t.Fatalf("want the claim with the deadline %s and a command, got: %s", deadline, explained)
	}
	ws.Run(note[2])
	if _, bound := other.Bound(t, "moved"); bound.UID != pv.UID {
		t.Errorf("the claim has PersistentVolume %s, want %s", bound.Name, pv.Name)
	}
	if calls := c.Driver.Calls("DeleteVolume"); len(calls) > 0 {
		t.Errorf("calls %v", calls)
	}
}
