package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/cluster"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
	"github.com/csi-sidecars/external-provisioner/test/manual"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/sidecar"
)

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
	ws *manual.Workstation
	// before has the files of each claim before the accident, and since those on the volumes that have replaced them.
	before map[string]userData
	since  []userData
}

func newVictim(t *testing.T, c *cluster.Cluster, class *fixture.ClassBuilder) *victim {
	t.Helper()
	driver := &environment{t: t, World: sidecar.NewWorld(t, c, memdriver.Config{Dir: t.TempDir()})}
	className := driver.Class(t, class)
	driver.startLeader(controllerPod)
	v := &victim{environment: &environment{t: t, World: new(*driver.World)}, before: map[string]userData{}}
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

// deploy applies the manifest, and waits until both pods are scheduled. Their claims are Bound then.
func (v *victim) deploy() {
	v.kubectl("apply -f db.yaml")
	sidecar.Eventually(v.t, "both pods are scheduled", func(ctx context.Context) (bool, error) {
		pods, err := v.Client.CoreV1().Pods(v.Namespace).List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=node"})
		return err == nil && len(pods.Items) == 2, err
	})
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
	v.kubectl(arguments + " --wait=false")
	sidecar.Eventually(v.t, "the pods are stopping", func(ctx context.Context) (bool, error) {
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

// accidents are what happens to a victim, and how the victim begins the rescue.
var accidents = map[string]struct {
	happen func(*victim)
	rescue func(*victim) string
	// erases has the claims whose data is gone before the rescue, unless the class protects it.
	erases []string
	// only limits the accident to one kind of class.
	only string
}{
	"one PVC is Terminating": {
		happen: func(v *victim) { v.kubectl("delete pvc data-db-1 --wait=false") },
		rescue: (*victim).followList,
	},
	"one PVC is gone": {
		happen: func(v *victim) {
			v.kubectl("scale statefulset db --replicas=1")
			v.removeClaims("data-db-1")
		},
		rescue: (*victim).followList, erases: []string{"data-db-1"},
	},
	"one PVC is back": {
		happen: func(v *victim) {
			v.kubectl("delete pvc data-db-1 --wait=false") // kubectl could end up waiting for the recreated claim.
			v.kubectl("delete pod db-1")
			v.comeBack()
		},
		rescue: (*victim).followName, erases: []string{"data-db-1"},
	},
	"the namespace is Terminating": {
		happen: func(v *victim) { v.stopSlowly("delete namespace " + v.Namespace) },
		rescue: func(v *victim) string {
			output := v.followAll()
			v.letPodsExit()
			v.kubectl("wait --for=delete --timeout=1h namespace/" + v.Namespace)
			return output
		},
	},
	"the namespace is gone": {
		happen: func(v *victim) { v.kubectl("delete namespace " + v.Namespace) },
		rescue: (*victim).followAll, erases: databaseClaims,
	},
	"the namespace is back": {
		happen: func(v *victim) {
			v.kubectl("delete namespace " + v.Namespace)
			v.comeBack()
		},
		rescue: func(v *victim) string {
			output := v.followAll()
			if strings.Contains(output, "run undelete with its name") {
				v.ws.Values["CLAIM"] = strings.Join(databaseClaims, " ")
				output += v.followName()
			}
			return output
		},
		erases: databaseClaims,
	},
	"all PVCs are Terminating under running pods": {
		happen: func(v *victim) { v.kubectl("delete pvc --all --wait=false") },
		rescue: (*victim).followAll, only: "no delay",
	},
	"the application is uninstalled and still stopping": {
		happen: func(v *victim) { v.stopSlowly("delete statefulset,pvc --all") },
		rescue: func(v *victim) string {
			defer v.letPodsExit()
			return v.followAll()
		},
		only: "a delay",
	},
	"the user knows of only one of a pod's two deleted PVCs": {
		happen: func(v *victim) { v.kubectl("delete pvc data-db-1 wal-db-1 --wait=false") },
		rescue: (*victim).followName, only: "no delay",
	},
	"one PVC is back, and another is Terminating": {
		happen: func(v *victim) {
			v.kubectl("delete pvc data-db-1 --wait=false")
			v.kubectl("delete pod db-1")
			v.comeBack()
			// This comes last. Without a kubelet db-0 stays Pending, and the StatefulSet controller recreates no further pod
			// while a Pending one has a Terminating claim.
			v.kubectl("delete pvc data-db-0 --wait=false")
			v.ws.Values["CLAIM"] = "data-db-0 data-db-1"
		},
		rescue: (*victim).followName, only: "a delay",
	},
	"several PVCs are Terminating, and the user starts with the list": {
		happen: func(v *victim) { v.kubectl("delete pvc data-db-0 wal-db-1 --wait=false") },
		rescue: (*victim).followList, only: "no delay",
	},
	"the PersistentVolume is Terminating too": {
		happen: func(v *victim) { v.kubectl("delete --wait=false pvc/data-db-1 pv/" + v.before["data-db-1"].pv.Name) },
		rescue: func(v *victim) string {
			output := v.followList()
			v.deploy() // The StatefulSet may have been too slow for the last command, and too fast for the reservation.
			return output + v.followName()
		},
		only: "no delay",
	},
	"the PVC is back after a rescue that stopped at Retain": {
		happen: func(v *victim) {
			v.kubectl("delete pvc data-db-1 --wait=false")
			v.wantAnswer(v.Cluster.Kubeconfig(), "undelete data-db-1", 1, "the data is safe")
			v.kubectl("delete pod db-1")
			v.comeBack()
		},
		rescue: (*victim).followList, only: "no delay",
	},
}

// A user who runs the printed commands unchanged gets the data back, and erases nothing else.
func TestObedientUserGetsTheDataBack(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "a control plane with the StatefulSet controller, and the deletion of namespaces")
	c := cluster.StartForTest(t, cluster.Options{Scheduler: true, ControllerManagerArgs: []string{"--controllers=statefulset-controller"}})
	node := fixture.Node("node", nil)
	node.Status.Capacity = corev1.ResourceList{corev1.ResourcePods: resource.MustParse("1000")}
	cluster.Create(t, c.Client().CoreV1().Nodes().Create, node)
	for name, accident := range accidents {
		for kind, class := range map[string]*fixture.ClassBuilder{
			"no delay": fixture.Class("c"),
			"a delay":  fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, "3d"),
			"Retain":   fixture.Class("c").Policy(corev1.PersistentVolumeReclaimRetain),
			"rebind":   fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, "3d").Annotation(wellknown.AnnRebind, "true"),
		} {
			if accident.only != "" && accident.only != kind {
				continue
			}
			t.Run(name+"/"+kind, func(t *testing.T) {
				t.Parallel()
				v := newVictim(t, c, class)
				accident.happen(v)
				isTooLate := kind == "no delay" && len(accident.erases) > 0
				if isTooLate {
					for _, claim := range accident.erases {
						v.awaitVerdict(v.before[claim].pv.Name, func(corev1.Event) bool { return false })
						delete(v.before, claim)
					}
				}
				output := accident.rescue(v)
				if isTooLate && (!strings.Contains(output, "the data is gone") || strings.Contains(output, "is safe")) {
					t.Error("the output does not say that the data is gone")
				}
				v.deploy()
				v.passBy()
				for claim, data := range v.before {
					pvc, pv := v.Bound(t, claim)
					expect(t, pv.Name == data.pv.Name && pvc.DeletionTimestamp == nil, claim+" alive on "+data.pv.Name, pv.Name, pvc.DeletionTimestamp)
					v.wantIntact(data)
				}
				for _, data := range v.since {
					v.wantIntact(data)
				}
			})
		}
	}
}
