package e2e

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

type deletedList struct{ Volumes []deletedVolume }

type deletedVolume struct{ Namespace, Claim, Volume, Driver, Deletion, DeleteAt, Cause, Rebinds string }

type undeleteAnswer struct{ Results []undeleteResult }

type undeleteResult struct {
	Outcome, Cause, Doubt string
	Success               bool
}

// withDeletedClaim returns the data of the claim "data", which waits for a delay that no test outlasts.
func withDeletedClaim(t *testing.T) (s *environment, class string, data userData) {
	t.Helper()
	s = withFiles(t, memdriver.Habits{})
	class = s.Class(t, fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, "24h"))
	s.startLeader(controllerPod)
	data = s.createAndFill("data", class)
	s.awaitNextSecond() // The sidecar may give no proof for a release in the second of its start.
	s.release(data.pv)
	s.awaitPromise(data.pv.Name, 24*time.Hour)
	return s, class, data
}

func (s *environment) wantBackIn(claim string, data userData) {
	s.t.Helper()
	if _, pv := s.Bound(s.t, claim); pv.UID != data.pv.UID || len(s.deletesOf(pv)) > 0 {
		s.t.Fatalf("claim %s has PersistentVolume %s, want %s; calls: %v", claim, pv.Name, data.pv.Name, s.deletesOf(pv))
	}
	s.wantIntact(data)
}

// beforePatch returns an administrator's kubeconfig with which something happens before the first patch arrives.
func (s *environment) beforePatch(happen func()) string {
	once := sync.OnceFunc(happen)
	return interceptAPI(s.t, s.Cluster.Kubeconfig(), func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPatch {
			once()
		}
		return false
	})
}

const statefulSetOfThree = `apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {containers: [{name: db, image: none}]}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, storageClassName: %s}
`

func TestUndeleteAStatefulSetAsDocumented(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "a control plane with all controllers, and the deletion of namespaces")
	c := cluster.StartForTest(t, cluster.Options{Nodes: true})
	for name, isBack := range map[string]bool{"before the new install": false, "back on empty volumes": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &environment{t: t, World: sidecar.NewWorld(t, c, memdriver.Config{Dir: t.TempDir()})}
			class := s.Class(t, fixture.Class("c"))
			s.startLeader(controllerPod)
			app := &environment{t: t, World: new(*s.World)}
			app.Namespace += "-app"
			ws := manual.NewWorkstation(t, app.World)
			ws.Values["CLASS"] = class
			documented := func(pattern string) string { return ws.Run(ws.Command("deletion.md", pattern)) }
			ws.Write("db.yaml", fmt.Sprintf(statefulSetOfThree, class))
			claims := []string{"data-db-0", "data-db-1", "data-db-2"}
			installApp := func() {
				ws.Run(fmt.Sprintf("kubectl create namespace %[1]s; kubectl apply -n %[1]s -f db.yaml", app.Namespace))
				await.Eventually(t, "the claims exist", func(ctx context.Context) (bool, error) {
					list, err := app.Client.CoreV1().PersistentVolumeClaims(app.Namespace).List(ctx, metav1.ListOptions{})
					return err == nil && len(list.Items) >= len(claims), err
				})
			}
			ws.Run(ws.Command("delete-delay.md", "kubectl annotate"))
			installApp()
			data := map[string]userData{}
			for _, claim := range claims {
				data[claim] = app.fill(claim, 3)
			}
			ws.Run("kubectl delete namespace " + app.Namespace)
			if isBack {
				installApp()
				for _, claim := range claims {
					app.Bound(t, claim)
				}
			}

			listed := ws.Run(ws.Command("deletion.md", "kubectl csi-provisioner deleted") + " -o wide")
			for claim, d := range data {
				expect(t, regexp.MustCompile(claim+` .* `+d.pv.Name).MatchString(listed), "a row for "+claim, listed)
			}
			app.wantAnswer(c.Kubeconfig(), "undelete --all", 1, "could get the data. If that is acceptable, add --trust-namespace")
			documented("kubectl csi-provisioner undelete --all .*--trust-namespace")
			documented("kubectl csi-provisioner undelete --all .*--trust-namespace")
			if isBack {
				ws.Run("kubectl delete statefulset,pvc --all -n " + app.Namespace)
			}
			installApp()
			for claim, d := range data {
				app.wantBackIn(claim, d)
			}

			// A further repeat must not reserve the empty volumes, which go when their delay ends.
			documented("kubectl csi-provisioner undelete --all .*--trust-namespace")
			s.setDeleteDelay(class, "0")
			s.awaitOnlyPVs(slices.Collect(maps.Values(data))...)
		})
	}
}

func TestUndeleteAsAClaimBesideTheNewOne(t *testing.T) {
	t.Parallel()
	s, class, data := withDeletedClaim(t)
	admin, newer := s.Cluster.Kubeconfig(), s.createAndFill("data", class)
	s.wantAnswer(admin, "undelete data --as-claim data", 1, "already exists")
	s.wantAnswer(admin, "undelete data --as-claim old --dry-run", 0, "nothing changes")
	s.wantStillWaiting(data.pv)
	createsNothing := interceptAPI(t, admin, func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPost {
			http.Error(w, "exceeded quota", http.StatusForbidden)
		}
		return r.Method == http.MethodPost
	})
	s.wantAnswer(createsNothing, "undelete data --as-claim old", 1, "reserved, but the PVC was not created: exceeded quota")

	ws := manual.NewWorkstation(t, s.World)
	ws.Values["CLAIM"], ws.Values["NAME"] = "data", "old"
	for range 2 {
		ws.Run(ws.Command("deletion.md", "kubectl csi-provisioner undelete .*--as-claim"))
		s.wantBackIn("old", data)
	}
	s.wantBackIn("data", newer)
}

func TestUndeleteBindsALostClaim(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "the resync of kube-controller-manager")
	s, class, data := withDeletedClaim(t)
	s.Claim(t, fixture.Claim("data").Class(class).Volume(data.pv.Name).Annotation(storagehelpers.AnnBindCompleted, "yes"))
	for range 2 {
		s.wantAnswer(s.Cluster.Kubeconfig(), "undelete data", 0, "bound to this PVC")
		s.wantBackIn("data", data)
	}
}

func TestUndeleteChoosesNoneOfSeveral(t *testing.T) {
	t.Parallel()
	s, class, data := withDeletedClaim(t)
	admin, later := s.Cluster.Kubeconfig(), s.releaseNew("data", class)
	s.wantAnswer(admin, "undelete data", 1, later.Name)
	// Another administrator chooses the other volume at the same moment.
	racing := s.beforePatch(func() { s.wantAnswer(admin, "undelete pv/"+data.pv.Name, 0, "reserved") })
	s.wantAnswer(racing, "undelete pv/"+later.Name, 1, data.pv.Name+" is reserved for PVC")
	s.wantAnswer(admin, "undelete pv/"+later.Name+" --as-claim later", 0, "bound")
	s.Claim(t, fixture.Claim("data").Class(class))
	s.wantBackIn("data", data)
}

func TestUndeleteWithoutRightsOrWithWrongArguments(t *testing.T) {
	t.Parallel()
	s, _, data := withDeletedClaim(t)
	admin, reader := s.Cluster.Kubeconfig(), createLimitedAccount(t, s.World, shippedRights(t, explainRights))
	s.wantAnswer(reader, "deleted -o wide", 0, data.pv.Name)
	const handOver = "keep the pods running, and ask an administrator to run undelete"
	s.wantAnswer(reader, "undelete data", 1, handOver)
	s.wantAnswer(reader, "undelete data --dry-run", 1, handOver+". The volume will be erased at")
	s.wantAnswer(admin, "deleted --as=nobody", 1, "ask for the ClusterRole of explain-rights.yaml")
	for _, command := range []string{"deleted", "undelete data", "undelete data --restart", "undelete pv/" + data.pv.Name} {
		s.wantAnswer(admin, command+" --as=nobody", 1, handOver)
	}
	s.wantAnswer(admin, "undelete -n other pv/"+data.pv.Name, 1, "does not move volumes")
	s.wantAnswer(admin, "undelete --all -n misspelt", 1, "no volume of a deleted PVC is left")
	s.wantAnswer(admin, "undelete data --all", 2, "--all takes neither")
	s.wantAnswer(admin, "undelete data --as-claim=", 2, "not a valid PVC name")
	s.wantAnswer(admin, "undelete data logs --as-claim=old", 2, "takes only one")
	s.wantAnswer(admin, "undelete data --dry-run=maybe", 2, "none, client or server")
	s.wantAnswer(admin, "undelete data --trust-namespace false", 2, "write --trust-namespace=false")
	s.wantAnswer(reader, "__complete undelete d", 0, "data :4")
	s.wantAnswer(reader, "__complete undelete pv/", 0, "pv/"+data.pv.Name+" :4")
	s.wantAnswer(reader, "__complete deleted --driver=", 0, s.Driver.Name())
	s.wantStillWaiting(data.pv)
}

// No sidecar of ours has to run for this rescue, and the class has no delay.
func TestUndeleteATerminatingClaim(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{})
	class, admin := s.Class(t, fixture.Class("c")), s.Cluster.Kubeconfig()
	s.startInPod()
	_, stop := s.deleteUnderPod("data", class)
	data := s.fill("data", 1)
	s.killIdle()
	policy := func() corev1.PersistentVolumeReclaimPolicy {
		_, pv := s.Bound(t, "data")
		return pv.Spec.PersistentVolumeReclaimPolicy
	}
	s.wantAnswer(admin, "deleted -o name", 0, "pv/"+data.pv.Name)
	ws := manual.NewWorkstation(t, s.World)
	for _, typed := range []string{"d", "''"} {
		wantOutput(t, ws.Run("kubectl __complete csi-provisioner undelete -n "+s.Namespace+" "+typed), "data\n")
	}
	for _, flag := range []string{"--dry-run", "--dry-run=true", "--dry-run=client", "--dry-run=server"} {
		s.wantAnswer(admin, "undelete data --reserve-now "+flag, 0, "nothing changes")
	}
	expect(t, policy() == corev1.PersistentVolumeReclaimDelete, "no write by a dry run")
	s.wantAnswer(admin, "undelete pv/misspelt data -o json", 1, `"success": false, "outcome": "retained", "retained": true`)
	expect(t, policy() == corev1.PersistentVolumeReclaimRetain, "Retain")
	for range 2 {
		s.wantAnswer(admin, "undelete data --reserve-now --dry-run=false", 0, "Restore Delete only once")
	}
	stop()
	ws.Run("kubectl wait --for=delete --timeout=1h pvc/data -n " + s.Namespace)
	s.Claim(t, fixture.Claim("data").Class(class))
	s.wantBackIn("data", data)
}
