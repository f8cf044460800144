package e2e

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// accidents are what happens to a victim, and how the victim begins the rescue.
var accidents = map[string]struct {
	happen func(*victim)
	rescue func(*victim) string
	// erases has the claims whose data is gone before the rescue, unless the class protects it.
	erases []string
	// only limits the accident to one kind of class.
	only string
	// alone is set if the accident affects the whole control plane.
	alone bool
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
			v.loseClaim("data-db-1", "db-1")
			v.comeBack()
		},
		rescue: (*victim).followName, erases: []string{"data-db-1"},
	},
	"the namespace is Terminating": {
		happen: func(v *victim) { v.stopSlowly("delete --wait=false namespace " + v.Namespace) },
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
		happen: func(v *victim) { v.stopSlowly("delete --wait=false statefulset,pvc --all") },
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
			v.loseClaim("data-db-1", "db-1")
			v.comeBack()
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
		rescue: (*victim).followList,
		only:   "no delay",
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
	"the command is pasted into another cluster": {
		happen: func(v *victim) { v.kubectl("delete pvc data-db-1 --wait=false") },
		rescue: func(v *victim) string {
			command := v.printed("data-db-1")[0]
			v.pasteElsewhere(command)
			return v.ws.Obey(command)
		},
		only: "no delay",
	},
	"a pod without a controller owns a second PVC": {
		happen: func(v *victim) {
			v.before["home"] = v.createAndFill("home", v.class)
			v.deleteUnderPod("notes", v.class)
			v.since = append(v.since, v.fill("notes", 1))
			uid := v.ws.Run("kubectl get pod notes -o jsonpath={.metadata.uid} -n " + v.Namespace)
			v.kubectl(`patch pvc home -p '{"metadata":{"ownerReferences":[{"apiVersion":"v1","kind":"Pod","name":"notes","uid":"` + uid + `"}]}}'`)
		},
		rescue: func(v *victim) string {
			v.told(v.followList(), "pod notes owns PVC home")
			v.wantAnswer(v.Cluster.Kubeconfig(), "undelete notes --restart", 1, "refused")
			v.kubectl("get pod notes")
			return ""
		},
		only: "no delay",
	},
	"the user names only one of two replicas": {
		happen: func(v *victim) { v.kubectl("delete pvc data-db-0 data-db-1 --wait=false") },
		rescue: (*victim).followName, only: "no delay",
	},
	"a local-path PVC is Terminating, and later retained": {
		// Until it is bound, its PV has no claimRef, so the commands show it to all other victims.
		alone: true,
		happen: func(v *victim) {
			pv := fixture.PV(v.Namespace).Class(v.Namespace).Annotation(wellknown.AnnProvisionedBy, "example.com/local-path").Obj()
			pv.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: v.t.TempDir()}}
			cluster.Create(v.t, v.Client.CoreV1().PersistentVolumes().Create, pv)
			v.ws.Write("web.yaml", fmt.Sprintf(website, v.Namespace, ""))
			v.kubectl("apply -f web.yaml")
			v.awaitReady("web", 1)
			v.kubectl("delete pvc uploads --wait=false")
		},
		rescue: func(v *victim) string {
			v.told(v.followList(), "pvc/uploads is Bound to its old volume")
			v.kubectl("delete -f web.yaml")
			v.told(v.followList(), "Redeploy")
			v.kubectl("apply -f web.yaml")
			v.awaitReady("web", 1) // Its class has no other volume.
			return ""
		},
		only: "no delay",
	},
	"the StatefulSet is scaled down with whenScaled Delete": {
		happen: func(v *victim) {
			v.kubectl(`patch statefulset db -p '{"spec":{"persistentVolumeClaimRetentionPolicy":{"whenScaled":"Delete"}}}'`)
			v.stopSlowly(`patch statefulset db -p '{"spec":{"replicas":0}}'`)
		},
		rescue: func(v *victim) string {
			v.told(v.followList(), "wait until its PVC is gone and run this command again")
			v.letPodsExit()
			for _, data := range v.before {
				v.awaitPV(data.pv.Name, "is released", func(pv *corev1.PersistentVolume) bool { return pv.Status.Phase == corev1.VolumeReleased })
			}
			v.ws.Values["CLAIM"] = strings.Join(databaseClaims, " ")
			return v.followName()
		},
		only: "no delay",
	},
	"the binder lags": {
		happen: func(v *victim) {
			v.kubectl("scale statefulset db --replicas=1")
			v.release(v.before["data-db-1"].pv)
		},
		rescue: func(v *victim) string {
			signal := func(s syscall.Signal) {
				expect(v.t, v.Cluster.ControllerManager().Signal(s) == nil, "a running controller manager")
			}
			signal(syscall.SIGSTOP)
			defer signal(syscall.SIGCONT)
			v.wantAnswer(v.Cluster.Kubeconfig(), "undelete data-db-1", 1, "Don't redeploy yet")
			signal(syscall.SIGCONT)
			return v.followName()
		},
		only: "a delay", alone: true,
	},
	"the StatefulSet's template has grown": {
		happen: func(v *victim) {
			v.recreateSet("2Gi")
			v.kubectl("delete pvc data-db-1 --wait=false")
		},
		rescue: func(v *victim) string {
			v.told(v.followList(), "--cascade=orphan")
			v.recreateSet("1Gi")
			return v.followName()
		},
		only: "no delay",
	},
	"a second accident leaves only the leftover of the first": {
		happen: func(v *victim) {
			v.loseClaim("data-db-1", "db-1")
			v.comeBack()
			v.followName()
			v.kubectl("scale statefulset db --replicas=1")
			v.release(v.before["data-db-1"].pv)
			v.kubectl("delete pv " + v.before["data-db-1"].pv.Name)
			v.before["data-db-1"] = v.since[0]
		},
		rescue: func(v *victim) string {
			output := v.followName()
			v.told(output, "Volume: "+v.since[0].pv.Name+", created ")
			v.told(output, " ago, released ")
			return output
		},
		only: "a delay",
	},
	"a Deployment's PVC is Terminating": {
		happen: func(v *victim) {
			v.deployWebsite()
			v.kubectl("delete pvc uploads --wait=false")
		},
		rescue: func(v *victim) string {
			defer v.awaitReady("web", 1) // Nobody redeploys it.
			return v.followList()
		},
	},
	"Flux manages the class that gets a delay": {
		happen: func(v *victim) {
			v.ws.Write("class.yaml", "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: "+v.class+"}, provisioner: "+v.Driver.Name()+"}")
			v.kubectl("apply --server-side --field-manager=kustomize-controller -f class.yaml")
			v.ws.Values["CLASS"] = v.class
			v.ws.Run(v.ws.Command("delete-delay.md", "kubectl annotate"))
		},
		rescue: func(v *victim) string {
			_, output := v.ws.Try("kubectl csi-provisioner status --driver=" + v.Driver.Name())
			v.told(output, "Flux")
			return output
		},
		only: "no delay",
	},
}

// recreateSet changes the size in the templates, which are immutable, and waits until the new StatefulSet has the pods.
func (v *victim) recreateSet(size string) {
	v.kubectl("delete statefulset db --cascade=orphan")
	v.ws.Run("sed s/1Gi/" + size + "/ db.yaml | kubectl apply -f -")
	v.kubectl("wait --timeout=1h --for=jsonpath={.status.readyReplicas}=2 statefulset/db")
}

// pasteElsewhere runs the command in a cluster that has a healthy claim of the same name: first with another volume, and
// then also with a volume of the same name, as after a restore.
func (v *victim) pasteElsewhere(command string) {
	other := cluster.Shared(v.t)
	core, ws := other.Client().CoreV1(), *v.ws
	ws.Kubeconfig = other.Kubeconfig()
	cluster.Create(v.t, core.Namespaces().Create, &corev1.Namespace{Name: v.Namespace})
	claim := fixture.Claim("data-db-1").Namespace(v.Namespace).Class("").Volume(v.Namespace).Obj()
	claim = cluster.Create(v.t, core.PersistentVolumeClaims(v.Namespace).Create, claim)
	for _, name := range []string{v.Namespace, v.before[claim.Name].pv.Name} {
		pv := fixture.PV(name).Driver(v.Driver.Name()).Policy(corev1.PersistentVolumeReclaimRetain).BoundTo(claim).Obj()
		cluster.Create(v.t, core.PersistentVolumes().Create, pv)
		code, output := ws.Try(command)
		v.told(output, "printed for another cluster")
		expect(v.t, code == 1 && !strings.Contains(output, "is gone"), "exit code 1, and no false alarm", code)
		state := ws.Run("kubectl get -o yaml -n " + v.Namespace + " pvc/" + claim.Name + " pv/" + name)
		expect(v.t, !strings.Contains(state, "deletionTimestamp") && !strings.Contains(state, wellknown.AnnUndeleted), "no change")
	}
	ws.Run("kubectl delete --wait=false namespace/" + v.Namespace + " pv/" + v.Namespace + " pv/" + v.before[claim.Name].pv.Name)
}

// A user who runs the printed commands unchanged gets the data back, and erases nothing else.
func TestObedientUserGetsTheDataBack(t *testing.T) { //nolint:tparallel // All subtests are parallel, except those that must run alone.
	t.Parallel()
	c := startWorkloadCluster(t)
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
				if !accident.alone {
					t.Parallel()
				}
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
				v.wantAllData()
			})
		}
	}
}
