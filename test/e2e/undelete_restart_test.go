package e2e

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// The shared control plane has no workload controllers, so this test creates and schedules the Deployment's pod itself.
func TestRescueFromTheAccidentToTheFiles(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{})
	class := s.Class(t, fixture.Class("c"))
	s.startInPod()
	data := s.createAndFill("data", class)
	template := corev1.PodTemplateSpec{Name: "web", Labels: map[string]string{"app": "web"}, Spec: corev1.PodSpec{
		SchedulerName: "test", TerminationGracePeriodSeconds: new(int64(0)), Containers: []corev1.Container{{Name: "a", Image: "none"}},
		Volumes: []corev1.Volume{{Name: "data", VolumeSource: claimSource("data")}},
	}}
	set := cluster.Create(t, s.Client.AppsV1().ReplicaSets(s.Namespace).Create, &appsv1.ReplicaSet{
		ObjectMeta: template.ObjectMeta, Spec: appsv1.ReplicaSetSpec{Selector: &metav1.LabelSelector{MatchLabels: template.Labels}, Template: template},
	})
	template.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("ReplicaSet"))}
	s.Pod(t, &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec})
	binding := &corev1.Binding{Name: "web", Target: corev1.ObjectReference{Name: "node"}}
	if err := s.Client.CoreV1().Pods(s.Namespace).Bind(t.Context(), binding, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}

	s.DeleteClaim(t, "data")
	s.wantAnswer(s.Cluster.Kubeconfig(), "undelete data --restart --dry-run", 0, "It would delete pod/web, pvc/data")
	ws := manual.NewWorkstation(t, s.World)
	output := ws.Obey(ws.Command("deletion.md", "kubectl csi-provisioner deleted -n"))
	wantOutput(t, output, "pod/web deleted")
	wantOutput(t, output, "pvc/data is Bound to its old volume")
	s.wantBackIn("data", data)
}

func TestRestartWithWorkloadControllers(t *testing.T) {
	t.Parallel()
	c := startWorkloadCluster(t)
	tests := map[string]func(*victim){
		"two of three replicas stay Ready": replicasTakeTurns,
		"client-side apply":                func(v *victim) { appliesAfterRestart(v, "kubectl apply -f chart/templates") },
		"server-side apply":                func(v *victim) { appliesAfterRestart(v, "kubectl apply --server-side -f chart/templates") },
		"helm upgrade": func(v *victim) {
			requireHelm(v.t)
			appliesAfterRestart(v, "helm upgrade --install web ./chart")
		},
		"quotas and a disruption budget": restartsUnderPolicies,
		"Ctrl-C":                         func(v *victim) { adviceFollows(v, syscall.SIGINT) },
		"SIGTERM":                        func(v *victim) { adviceFollows(v, syscall.SIGTERM) },
		"a second signal":                endsAtTheSecondSignal,
		"a closed pipe":                  outlivesItsReader,
		"nodeName in the template":       refusesPinnedPods,
	}
	for name, accident := range repeatableAccidents {
		tests["killed after each write/"+name] = func(v *victim) { finishesAfterKills(v, accident) }
		tests["two runs at once/"+name] = func(v *victim) { finishesTwiceAtOnce(v, accident) }
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := newVictim(t, c, fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, "3d"))
			test(v)
			v.setDeleteDelay(v.class, "0") // Only Retain protects the interim volumes now.
			v.wantAllData()
		})
	}
}

// repeatableAccident can happen again after each rescue. writes is how many the printed command needs to undo it. It needs
// one more if a lagging scheduler gives the deleted claim to the replacement pod.
type repeatableAccident struct {
	claim  string
	happen func(*victim)
	writes int32
}

var repeatableAccidents = map[string]repeatableAccident{
	"a Deployment's PVC is Terminating":  {"uploads", func(v *victim) { v.DeleteClaim(v.t, "uploads") }, 5},
	"a StatefulSet's PVC is Terminating": {"data-db-1", func(v *victim) { v.DeleteClaim(v.t, "data-db-1") }, 3},
	"a Deployment's PVC is recreated": {"uploads", func(v *victim) {
		v.loseClaim("uploads", "-l app=web")
		v.kubectl("apply -f web.yaml")
		v.since = append(v.since, v.fill("uploads", 1))
		v.awaitReady("web", 1)
	}, 7},
	"a StatefulSet's PVC is recreated": {"data-db-1", func(v *victim) {
		v.loseClaim("data-db-1", "db-1")
		v.comeBack()
	}, 5},
}

// rescue lets the accident happen, passes the printed command to restart, and checks that the rescue is complete.
func (a repeatableAccident) rescue(v *victim, restart func(command string)) {
	a.happen(v)
	restart(v.printed("pv/" + v.before[a.claim].pv.Name)[0])
	v.wantBackIn(a.claim, v.before[a.claim])
	claim, pv := v.Bound(v.t, a.claim)
	expect(v.t, strings.Contains(pv.Annotations[wellknown.AnnUndeleted], `"finished":true`), "a finished receipt", pv.Annotations)
	for _, entry := range claim.ManagedFields {
		expect(v.t, !strings.Contains(entry.Manager, "csi"), "only the old field managers", entry.Manager)
	}
	v.awaitReady("web", 1)
	v.awaitReady("db", 2)
}

func finishesAfterKills(v *victim, accident repeatableAccident) {
	v.deployWebsite()
	for write, killed := int32(1), true; killed; write++ {
		accident.rescue(v, func(command string) {
			killed = v.killAfterWrite(command, write)
			expect(v.t, killed || write > accident.writes, fmt.Sprint("at least ", accident.writes, " writes"), write-1)
			v.ws.Run(command)
		})
	}
}

// killAfterWrite runs a command of the plugin, and kills it when its nth write has succeeded, before it gets the response.
func (v *victim) killAfterWrite(command string, n int32) (killed bool) {
	ctx, kill := context.WithCancel(v.t.Context())
	defer kill()
	var writes atomic.Int32
	var isWrite atomic.Bool // The command sends nothing else while it writes.
	exited := make(chan struct{})
	defer close(exited)
	kubeconfig := apiproxy.Start(v.t, v.Cluster.Kubeconfig(), apiproxy.Hooks{
		Request: func(_ http.ResponseWriter, r *http.Request) bool {
			body, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(body))
			isDryRun := r.URL.Query().Has("dryRun") || (r.Method == http.MethodDelete && bytes.Contains(body, []byte(metav1.DryRunAll)))
			isWrite.Store(r.Method != http.MethodGet && !isDryRun)
			return false
		},
		Response: func(r *http.Response) error {
			if !isWrite.Load() || r.StatusCode >= http.StatusBadRequest {
				return nil
			}
			if writes.Add(1) == n {
				kill()
				<-exited
			}
			return nil
		},
	})
	out, err := exec.CommandContext(ctx, sidecar.Binary(v.t), append(strings.Fields(command)[2:], "--kubeconfig="+kubeconfig)...).CombinedOutput()
	v.t.Logf("$ %s\n%s(%v)", command, out, err)
	return ctx.Err() != nil
}

func finishesTwiceAtOnce(v *victim, accident repeatableAccident) {
	v.deployWebsite()
	accident.rescue(v, func(command string) {
		var arrived, running sync.WaitGroup
		arrived.Add(2)
		for range 2 {
			ws, arrive := *v.ws, sync.OnceFunc(arrived.Done)
			// Neither run writes before both have decided to.
			ws.Kubeconfig = v.beforePatch(func() { arrive(); arrived.Wait() })
			running.Go(func() {
				defer arrive()
				code, _ := ws.Try(command)
				expect(v.t, code == 0, "both runs succeed", code)
			})
		}
		running.Wait()
	})
}

func replicasTakeTurns(v *victim) {
	v.kubectl("scale statefulset db --replicas=3")
	v.awaitReady("db", 3)
	v.before["data-db-2"] = v.fill("data-db-2", 1)
	pods := v.Client.CoreV1().Pods(v.Namespace)
	first := must[*corev1.PodList](v.t)(pods.List(v.t.Context(), metav1.ListOptions{}))
	changes := must[watch.Interface](v.t)(pods.Watch(v.t.Context(), metav1.ListOptions{ResourceVersion: first.ResourceVersion}))
	defer changes.Stop()

	v.kubectl("delete pvc --all --wait=false")
	v.ws.Run(v.printed("--all")[0])
	v.awaitReady("db", 3)

	old := sets.New[types.UID]()
	for _, pod := range first.Items {
		old.Insert(pod.UID)
	}
	for ready := old.Clone(); len(ready.Difference(old)) < len(old); {
		pod, ok := (<-changes.ResultChan()).Object.(*corev1.Pod)
		if !ok {
			v.t.Fatal("the watch has ended before all pods were replaced")
		}
		if ready.Delete(pod.UID); isServing(*pod) {
			ready.Insert(pod.UID)
		}
		expect(v.t, len(ready) >= 2, "two Ready replicas at all times", pod.Name, len(ready))
	}
}

// appliesAfterRestart deploys a clone with the command, rescues it, and then applies the same manifest and a changed one.
func appliesAfterRestart(v *victim, apply string) {
	manifest := fmt.Sprintf(website, v.class, "dataSource: {kind: PersistentVolumeClaim, name: data-db-0}")
	v.ws.Write("chart/Chart.yaml", "{apiVersion: v2, name: web, version: 1.0.0}")
	deploy := func(version string) {
		v.ws.Write("chart/templates/web.yaml", strings.Replace(manifest, "version: one", "version: "+version, 1))
		v.ws.Run(apply + " -n " + v.Namespace)
		v.awaitReady("web", 1)
	}
	deploy("one")
	v.before["uploads"] = v.fill("uploads", 2)
	v.DeleteClaim(v.t, "uploads")
	v.followList()
	deploy("one")
	deploy("two")
}

func restartsUnderPolicies(v *victim) {
	v.deployWebsite()
	v.kubectl("create poddisruptionbudget web --selector=app=web --min-available=1")
	for name, hard := range map[string]string{"full": "persistentvolumeclaims=5", "retired": v.class + ".storageclass.storage.k8s.io/persistentvolumeclaims=0"} {
		v.kubectl("create quota " + name + " --hard=" + hard)
	}
	// Admission sees a quota only after a delay.
	awaitAdmission := func(what string, done func(response string) bool) {
		await.Eventually(v.t, what, func(ctx context.Context) (bool, error) {
			probe := fixture.Claim("probe").Namespace(v.Namespace).Class(v.class).Obj()
			_, err := v.Client.CoreV1().PersistentVolumeClaims(v.Namespace).Create(ctx, probe, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
			return done(fmt.Sprint(err)), nil
		})
	}
	awaitAdmission("the quotas are enforced", func(response string) bool { return strings.Contains(response, "exceeded quota") })
	v.kubectl("wait --timeout=1h --for=jsonpath={.status.used} quota/full quota/retired")
	v.DeleteClaim(v.t, "uploads")
	output := v.followList()
	v.told(output, "a dry run failed")
	expect(v.t, !strings.Contains(output, "pod/web"), "no deletion")

	v.kubectl("delete quota retired")
	v.told(v.followList(), "pvc/uploads is Bound to its old volume")
	v.kubectl("delete quota full")
	awaitAdmission("the quotas are lifted", func(response string) bool { return !strings.Contains(response, "quota") })
}

func refusesPinnedPods(v *victim) {
	v.ws.Write("web.yaml", fmt.Sprintf(website, v.class, "")+"      nodeName: node\n")
	v.kubectl("apply -f web.yaml")
	v.since = append(v.since, v.fill("uploads", 1))
	v.awaitReady("web", 1)
	v.DeleteClaim(v.t, "uploads")
	v.wantAnswer(v.Cluster.Kubeconfig(), "undelete uploads --restart", 1, "sets nodeName")
}

// interruptRestart calls interrupt while the restart waits for the Deployment's pod, and then finishes the rescue.
func (v *victim) interruptRestart(stdout io.Writer, interrupt func(*os.Process)) (state *os.ProcessState) {
	v.deployWebsite()
	setFinalizers := func(list string) {
		v.kubectl(`get pod -l app=web -o name | xargs kubectl -n ` + v.Namespace + ` patch --type=merge -p '{"metadata":{"finalizers":` + list + `}}'`)
	}
	repeatableAccidents["a Deployment's PVC is Terminating"].rescue(v, func(printed string) {
		setFinalizers(`["example.com/stopping"]`)
		command := exec.CommandContext(v.t.Context(), sidecar.Binary(v.t), append(strings.Fields(printed)[2:], "--kubeconfig="+v.Cluster.Kubeconfig())...)
		command.Stdout = stdout
		progress := bufio.NewScanner(must[io.ReadCloser](v.t)(command.StderrPipe()))
		expect(v.t, command.Start() == nil, "a running command")
		once := sync.OnceFunc(func() { go interrupt(command.Process) })
		for progress.Scan() {
			if strings.HasSuffix(progress.Text(), " to stop") {
				once()
			}
		}
		_ = command.Wait() // The caller checks the state.
		state = command.ProcessState
		setFinalizers("null")
		v.ws.Run(printed)
	})
	return state
}

func adviceFollows(v *victim, signal syscall.Signal) {
	var report bytes.Buffer
	state := v.interruptRestart(&report, func(p *os.Process) { _ = p.Signal(signal) })
	expect(v.t, state.ExitCode() == 1, "exit code 1", state)
	v.told(report.String(), "run the same command again")
}

// endsAtTheSecondSignal gives the command a full pipe, so that it hangs when it prints its report after the first signal.
func endsAtTheSecondSignal(v *victim) {
	var ends [2]int
	expect(v.t, syscall.Pipe(ends[:]) == nil && syscall.SetNonblock(ends[1], true) == nil, "a pipe")
	for err := error(nil); err == nil; {
		_, err = syscall.Write(ends[1], make([]byte, 4096))
	}
	expect(v.t, syscall.SetNonblock(ends[1], false) == nil, "a blocking pipe")
	reader, full := os.NewFile(uintptr(ends[0]), "reader"), os.NewFile(uintptr(ends[1]), "full")
	defer reader.Close()
	defer full.Close()
	state := v.interruptRestart(full, func(p *os.Process) {
		_ = await.Poll(v.t.Context(), await.Patience, func(context.Context) (bool, error) { return p.Signal(syscall.SIGTERM) != nil, nil })
		_ = p.Kill()
	})
	expect(v.t, state.String() == "signal: terminated", "an end by SIGTERM", state)
}

func outlivesItsReader(v *victim) {
	v.deployWebsite()
	repeatableAccidents["a Deployment's PVC is Terminating"].rescue(v, func(command string) { v.ws.Run(command + " 2>&1 | head -1") })
}
