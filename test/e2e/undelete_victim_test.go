package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// startWorkloadCluster starts a control plane that runs Deployments and StatefulSets. In place of a kubelet, a loop makes
// each scheduled pod Ready once it has seen it twice.
func startWorkloadCluster(t *testing.T) *cluster.Cluster {
	t.Helper()
	cluster.Long(t, "a control plane with the workload controllers")
	c := cluster.StartForTest(t, cluster.Options{Scheduler: true, ControllerManagerArgs: []string{
		"--controllers=statefulset-controller,deployment-controller,replicaset-controller,resourcequota-controller",
	}})
	node := fixture.Node("node", nil)
	node.Status.Capacity = corev1.ResourceList{corev1.ResourcePods: resource.MustParse("1000")}
	cluster.Create(t, c.Client().CoreV1().Nodes().Create, node)
	go wait.UntilWithContext(t.Context(), func(ctx context.Context) {
		pods, err := c.Client().CoreV1().Pods("").List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=node,status.phase=Pending"})
		if err != nil {
			return
		}
		for _, pod := range pods.Items {
			if awaitsBinding(ctx, c, &pod) {
				continue
			}
			if pod.Status.StartTime == nil {
				pod.Status.StartTime = new(metav1.Now())
			} else {
				pod.Status.Phase, pod.Status.Conditions = corev1.PodRunning, []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
			}
			_, _ = c.Client().CoreV1().Pods(pod.Namespace).UpdateStatus(ctx, &pod, metav1.UpdateOptions{}) // The next round tries again.
		}
	}, 250*time.Millisecond)
	return c
}

// awaitsBinding reports whether the pod has a living PVC that isn't Bound, which a kubelet wouldn't
// mount. The scheduler takes a copied PVC for bound until the binder has made it Lost.
func awaitsBinding(ctx context.Context, c *cluster.Cluster, pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(volume corev1.Volume) bool {
		if volume.PersistentVolumeClaim == nil {
			return false
		}
		claim, err := c.Client().CoreV1().PersistentVolumeClaims(pod.Namespace).Get(ctx, volume.PersistentVolumeClaim.ClaimName, metav1.GetOptions{})
		return err == nil && claim.DeletionTimestamp == nil && claim.Status.Phase != corev1.ClaimBound
	})
}

// website is a Deployment with the claim "uploads". It takes the class, and further fields of the claim's spec.
const website = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: uploads, labels: {version: one}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, storageClassName: %s, %s}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      tolerations: [{operator: Exists}]
      containers: [{name: web, image: none}]
      volumes: [{name: uploads, persistentVolumeClaim: {claimName: uploads}}]
`

// database has two pods with two claims each. No kubelet runs, so the pods must go without a grace period.
const database = `apiVersion: v1
kind: Namespace
metadata: {name: %[1]s}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: %[1]s}
spec:
  replicas: 2
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {terminationGracePeriodSeconds: 0, tolerations: [{operator: Exists}], containers: [{name: db, image: none}]}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, storageClassName: %[2]s}
  - metadata: {name: wal}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, storageClassName: %[2]s}
`

var databaseClaims = []string{"data-db-0", "data-db-1", "wal-db-0", "wal-db-1"}

// victim is a user whose database runs in a namespace of its own.
type victim struct {
	*environment
	ws    *manual.Workstation
	class string
	// before has the files of each claim before the accident, and since those on the volumes that have replaced them.
	before map[string]userData
	since  []userData
}

func newVictim(t *testing.T, c *cluster.Cluster, class *fixture.ClassBuilder) *victim {
	t.Helper()
	driver := &environment{t: t, World: sidecar.NewWorld(t, c, memdriver.Config{Dir: t.TempDir()})}
	className := driver.Class(t, class)
	driver.startLeader(controllerPod)
	v := &victim{environment: &environment{t: t, World: new(*driver.World)}, class: className, before: map[string]userData{}}
	v.Namespace += "-app"
	v.ws = manual.NewWorkstation(t, v.World)
	v.ws.Values["CLAIM"] = "data-db-1"
	v.ws.Write("db.yaml", fmt.Sprintf(database, v.Namespace, className))
	v.deploy()
	for _, claim := range databaseClaims {
		v.before[claim] = v.fill(claim, 2)
	}
	return v
}

func (v *victim) kubectl(arguments string) { v.ws.Run("kubectl -n " + v.Namespace + " " + arguments) }

// deploy applies the manifest, and waits until both pods are Ready. Their claims are Bound then.
func (v *victim) deploy() {
	v.kubectl("apply -f db.yaml")
	v.awaitReady("db", 2)
}

func isServing(pod corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodRunning && pod.DeletionTimestamp == nil
}

func (v *victim) awaitReady(app string, replicas int) {
	await.Eventually(v.t, fmt.Sprintf("%d pods of %s are Ready", replicas, app), func(ctx context.Context) (bool, error) {
		pods, err := v.Client.CoreV1().Pods(v.Namespace).List(ctx, metav1.ListOptions{LabelSelector: "app=" + app})
		return err == nil && len(pods.Items) == replicas && len(slices.DeleteFunc(pods.Items, isServing)) == 0, err
	})
}

// deployWebsite adds the Deployment, with files in its volume.
func (v *victim) deployWebsite() {
	v.ws.Write("web.yaml", fmt.Sprintf(website, v.class, ""))
	v.kubectl("apply -f web.yaml")
	v.before["uploads"] = v.fill("uploads", 2)
	v.awaitReady("web", 1)
}

// loseClaim deletes a claim and then the pods that hold it, and waits until it is gone.
func (v *victim) loseClaim(claim, pods string) {
	old, _ := v.Bound(v.t, claim)
	v.kubectl("delete --wait=false pvc " + claim) // kubectl could end up waiting for the recreated claim.
	v.kubectl("delete --wait=false pod " + pods)
	await.Eventually(v.t, "the deleted claim is gone", func(ctx context.Context) (bool, error) {
		live, err := v.Client.CoreV1().PersistentVolumeClaims(v.Namespace).Get(ctx, claim, metav1.GetOptions{})
		return err != nil || live.UID != old.UID, sidecar.IgnoreNotFound(err)
	})
}

// printed runs undelete, and returns the commands that it prints.
func (v *victim) printed(claims string) []string {
	v.t.Helper()
	_, output := v.ws.Try("kubectl csi-provisioner undelete -n " + v.Namespace + " " + claims)
	commands := manual.Suggested(output)
	if len(commands) == 0 {
		v.t.Fatal("no command is printed")
	}
	return commands
}

// told checks that the output has the words that the victim acts on next.
func (v *victim) told(output, words string) {
	v.t.Helper()
	if !strings.Contains(strings.Join(strings.Fields(output), " "), words) {
		v.t.Fatalf("the output does not say %q", words)
	}
}

// wantAllData checks that each claim has its old volume, and that no file is lost.
func (v *victim) wantAllData() {
	v.t.Helper()
	v.passBy()
	for claim, data := range v.before {
		pvc, pv := v.Bound(v.t, claim)
		expect(v.t, pv.Name == data.pv.Name && pvc.DeletionTimestamp == nil, claim+" alive on "+data.pv.Name, pv.Name, pvc.DeletionTimestamp)
		v.wantIntact(data)
	}
	for _, data := range v.since {
		v.wantIntact(data)
	}
}

// comeBack deploys the database before anybody has noticed the accident, and writes files to its new volumes.
func (v *victim) comeBack() {
	v.deploy()
	for _, claim := range databaseClaims {
		if _, pv := v.Bound(v.t, claim); pv.Name != v.before[claim].pv.Name {
			v.since = append(v.since, v.fill(claim, 1))
		}
	}
}

// stopSlowly runs a command after which both pods are stopping. A finalizer keeps them until letPodsExit.
func (v *victim) stopSlowly(arguments string) {
	v.kubectl(`patch pod db-0 db-1 -p '{"metadata":{"finalizers":["example.com/stopping"]}}'`)
	v.kubectl(arguments)
	await.Eventually(v.t, "the pods are stopping", func(ctx context.Context) (bool, error) {
		pods, err := v.Client.CoreV1().Pods(v.Namespace).List(ctx, metav1.ListOptions{})
		return err == nil && !slices.ContainsFunc(pods.Items, func(pod corev1.Pod) bool { return pod.DeletionTimestamp == nil }), err
	})
}

func (v *victim) letPodsExit() {
	v.kubectl(`patch pod db-0 db-1 --type=merge -p '{"metadata":{"finalizers":null}}'`)
}

// follow runs a command of the manual, and all commands that follow from it.
func (v *victim) follow(pattern string) string {
	return v.ws.Obey(v.ws.Command("deletion.md", "kubectl csi-provisioner "+pattern))
}

func (v *victim) followList() string { return v.follow("deleted -n") }

func (v *victim) followName() string { return v.follow("undelete CLAIM") }

func (v *victim) followAll() string { return v.follow("undelete --all .*--trust-namespace") }
