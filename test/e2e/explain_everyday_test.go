package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// everyday is a namespace with a sidecar, a node in each of two zones, and a class that waits for pods.
type everyday struct {
	*environment
	ws    *manual.Workstation
	class string
}

func newEveryday(t *testing.T, c *cluster.Cluster) *everyday {
	t.Helper()
	s := &environment{t: t, World: sidecar.NewWorld(t, c, memdriver.Config{Topology: map[string]string{zoneKey: "a"}})}
	e := &everyday{environment: s, ws: manual.NewWorkstation(t, s.World)}
	for _, name := range []string{s.Namespace + "-a", s.Namespace + "-b"} {
		s.createNode(name, map[string]string{zoneKey: name})
	}
	e.class = s.Class(t, fixture.Class("late").WaitForFirstConsumer())
	sidecar.Start(t, s.Options("--leader-election", "--leader-election-lease-duration=5m", "--leader-election-renew-deadline=4m"))
	return e
}

func (e *everyday) kubectl(args string) { e.ws.Run("kubectl -n " + e.Namespace + " " + args) }

func (e *everyday) podIn(zone, claim string) corev1.PodSpec {
	return corev1.PodSpec{
		NodeSelector:                  map[string]string{zoneKey: e.Namespace + "-" + zone},
		TerminationGracePeriodSeconds: new(int64(0)),
		Tolerations:                   []corev1.Toleration{{Key: corev1.TaintNodeNotReady, Operator: corev1.TolerationOpExists}},
		Containers:                    []corev1.Container{{Name: "a", Image: "none"}},
		Volumes:                       []corev1.Volume{{Name: "data", VolumeSource: claimSource(claim)}},
	}
}

func (e *everyday) createPod(name, zone string) {
	e.Pod(e.t, &corev1.Pod{Name: name, Spec: e.podIn(zone, "data")})
}

// provisionInZoneA binds PVC data, and leaves it without a pod.
func (e *everyday) provisionInZoneA() *corev1.PersistentVolume {
	e.Claim(e.t, fixture.Claim("data").Class(e.class))
	e.createPod("first", "a")
	_, pv := e.Bound(e.t, "data")
	e.kubectl("delete pod first")
	return pv
}

// backdate makes a pod that the scheduler has rejected look as if it had waited for years.
func (e *everyday) backdate(pod string) {
	e.kubectl("patch pod " + pod + ` --subresource=status -p '{"status":{"conditions":[{"type":"PodScheduled","lastTransitionTime":"2020-01-01T00:00:00Z"}]}}'`)
}

// expectExplain waits until the output of explain, as one line, matches the pattern.
func (e *everyday) expectExplain(args, pattern string) {
	e.t.Helper()
	await.Until(e.t, "explain says "+pattern, func() bool {
		_, output := e.ws.Try("kubectl csi-provisioner explain -n " + e.Namespace + " " + args)
		return regexp.MustCompile(pattern).MatchString(strings.Join(strings.Fields(output), " "))
	})
}

func (e *everyday) expectStatus(code int, pattern string) {
	e.t.Helper()
	statusShows(e.t, e.ws, " -n "+e.Namespace, code, pattern)
}

// The cases with fixed objects are in pkg/plugin/commands/explain. Here, Kubernetes writes the conditions and events.
func TestEverydayTroubles(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it starts its own control plane")
	c := cluster.StartForTest(t, cluster.Options{
		Scheduler: true,
		ControllerManagerArgs: []string{
			"--controllers=statefulset-controller,deployment-controller,replicaset-controller,resourcequota-controller",
			"--controllers=clusterrole-aggregation-controller,persistentvolume-attach-detach-controller",
		},
	})
	for name, story := range map[string]func(*everyday){
		"a zone is cordoned and then lost": (*everyday).loseZone,
		"nobody attaches the volume":       (*everyday).lackAttacher,
		"a quota refuses a PVC and a pod":  (*everyday).exceedQuota,
		"a static PV is too small":         (*everyday).missPV,
		"a Job has no pod":                 (*everyday).lackJobPod,
		"many pods cannot be scheduled":    (*everyday).crowd,
		"an autoscaler's pool is full":     (*everyday).fillPool,
		"another scheduler binds a pod":    (*everyday).bindWithoutVolume,
		"a template is corrected":          (*everyday).correctTemplate,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			story(newEveryday(t, c))
		})
	}
}

func (e *everyday) loseZone() {
	e.provisionInZoneA()
	node := e.Namespace + "-a"
	e.kubectl("cordon " + node)
	// The request keeps the pod Pending even if the scheduler hasn't seen the cordon yet.
	spec := e.podIn("a", "data")
	spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("100")}
	e.Pod(e.t, &corev1.Pod{Name: "app", Spec: spec})
	e.expectExplain("data", "is bound, but pod app cannot be scheduled: 0/.* is cordoned")
	e.kubectl("create rolebinding tenant --clusterrole=edit --user=tenant")
	e.expectExplain("data --as=tenant", "is bound, but pod app cannot be scheduled: 0/")
	e.expectExplain("pod/app --as=tenant", "/data is bound, but pod app cannot be scheduled: 0/")

	e.backdate("app")
	e.expectStatus(0, "Warning: PVC .*/data is bound, but pod app")
	e.expectExplain("data -o json", `"status": "idle"`)

	e.kubectl("label node " + node + " " + zoneKey + "-")
	e.expectStatus(1, "Stuck.* 1 pod.*NoNodeForVolume")
	e.expectExplain("data -o json", `"status": "blocked".*=`+node+`, and there is no such node.*"type": "VolumeReachable"`)
}

func (e *everyday) lackAttacher() {
	e.provisionInZoneA()
	e.kubectl("annotate node " + e.Namespace + "-a volumes.kubernetes.io/controller-managed-attach-detach=true")
	e.createPod("app", "a")
	e.expectExplain("data", "is bound, but pod app has not started .* has not answered VolumeAttachment csi-")
}

func (e *everyday) exceedQuota() {
	e.Claim(e.t, fixture.Claim("shared").Class(e.class))
	e.kubectl("create quota small --hard=pods=0,requests.storage=2Gi")
	e.kubectl("wait quota/small --for=jsonpath={.status.used.pods}=0 --timeout=" + await.Patience.String())
	selector := &metav1.LabelSelector{MatchLabels: map[string]string{"app": "shop"}}
	template := corev1.PodTemplateSpec{Labels: selector.MatchLabels, Spec: e.podIn("a", "shared")}
	cluster.Create(e.t, e.Client.AppsV1().Deployments(e.Namespace).Create, &appsv1.Deployment{
		Name: "web",
		Spec: appsv1.DeploymentSpec{Selector: selector, Template: template},
	})
	claims := []corev1.PersistentVolumeClaim{*fixture.Claim("data").Class(e.class).Size("5Gi").Obj()}
	cluster.Create(e.t, e.Client.AppsV1().StatefulSets(e.Namespace).Create, &appsv1.StatefulSet{
		Name: "db",
		Spec: appsv1.StatefulSetSpec{Selector: selector, Template: template, VolumeClaimTemplates: claims},
	})

	// A ReplicaSet keeps its first refusal, which may be from before the API server saw the quota's status.
	e.expectExplain("shared", "Deployment web cannot create a pod: .*quota: small")
	e.expectExplain("data-db-0", "StatefulSet db cannot create it: .*exceeded quota: small")
	e.expectStatus(0, "data-db-0 does not exist: StatefulSet db cannot create it")

	e.kubectl("create rolebinding tenant --clusterrole=edit --user=tenant")
	e.expectExplain("deploy/web --as=tenant", "Deployment web cannot create a pod: .*quota: small")
	e.expectExplain("sts db --as=tenant", "StatefulSet db cannot create it: .*exceeded quota: small")
}

func (e *everyday) missPV() {
	pv := fixture.PV(e.Namespace).Driver(e.Driver.Name()).Class("manual").Size("1G").Obj()
	cluster.Create(e.t, e.Client.CoreV1().PersistentVolumes().Create, pv)
	e.Claim(e.t, fixture.Claim("data").Class("manual"))
	e.expectExplain("data", "is not bound: PersistentVolume "+pv.Name+" is Available, but it has 1G, and the PVC requests 1Gi")
}

func (e *everyday) lackJobPod() {
	e.ws.Write("job.yaml", `---
{apiVersion: batch/v1, kind: Job, metadata: {name: backup}, spec: {template: {spec: {restartPolicy: Never,
  containers: [{name: a, image: none}], volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}}}}`)
	e.kubectl("create -f job.yaml") // This control plane has no Job controller.

	e.ws.Kubeconfig = createLimitedAccount(e.t, e.World, shippedRights(e.t, explainRights))
	e.expectExplain("job/backup", "Job backup has not created a pod")
}

func (e *everyday) crowd() {
	e.provisionInZoneA()
	requests := func() int {
		_, log := e.ws.Try("kubectl csi-provisioner status -v=6 -n " + e.Namespace)
		return len(responseLine.FindAllString(log, -1))
	}
	e.createPod("app", "b")
	e.expectExplain("data", "pod app selects only other nodes; pod app cannot be scheduled")
	few := requests()

	for i := range 30 {
		e.createPod(fmt.Sprintf("app-%d", i), "b")
	}
	e.expectStatus(0, "Stranded pods 31")
	if many := requests(); many > few+10 {
		e.t.Errorf("status sends %d requests for one pod, and %d for 31", few, many)
	}
}

// The test imitates the autoscaler. The events of the real scheduler must not be quoted beside it.
func (e *everyday) fillPool() {
	e.Claim(e.t, fixture.Claim("data").Class(e.class))
	e.createPod("app", "c")
	e.Event(e.t, "app", "FailedScheduling")
	pod := must[*corev1.Pod](e.t)(e.Client.CoreV1().Pods(e.Namespace).Get(e.t.Context(), "app", metav1.GetOptions{}))
	cluster.Create(e.t, e.Client.CoreV1().Events(e.Namespace).Create, &corev1.Event{
		Name:           "app.full",
		InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: e.Namespace, Name: pod.Name, UID: pod.UID},
		Source:         corev1.EventSource{Component: "cluster-autoscaler"},
		Type:           corev1.EventTypeNormal,
		Reason:         "NotTriggerScaleUp",
		Message:        "the pool is full",
		LastTimestamp:  metav1.Now(),
	})

	const onlyNote = `Notes For pod app, cluster-autoscaler reported NotTriggerScaleUp \(\w+ ago\): the pool is full\.$`
	e.kubectl("create rolebinding tenant --clusterrole=edit --user=tenant")
	e.expectExplain("data", onlyNote)
	e.expectExplain("pod/app --as=tenant", onlyNote)
}

// Only the field managers that the API server records tell these two pods apart.
func (e *everyday) bindWithoutVolume() {
	node := e.Namespace + "-a"
	for name, nodeName := range map[string]string{"bound": "", "pinned": node} {
		e.Claim(e.t, fixture.Claim(name).Class(e.class))
		spec := e.podIn("a", name)
		spec.SchedulerName = "batch"
		spec.NodeName = nodeName
		e.Pod(e.t, &corev1.Pod{Name: name, Spec: spec})
	}
	binding := &corev1.Binding{Name: "bound", Target: corev1.ObjectReference{Name: node}}
	if err := e.Client.CoreV1().Pods(e.Namespace).Bind(e.t.Context(), binding, metav1.CreateOptions{}); err != nil {
		e.t.Fatal(err)
	}

	e.expectExplain("bound", `scheduler "batch" has bound pod bound`)
	e.expectExplain("pinned", "pod pinned bypasses the scheduler")
}

func (e *everyday) correctTemplate() {
	e.Claim(e.t, fixture.Claim("data").Class(e.class))
	labels := map[string]string{"app": "db"}
	cluster.Create(e.t, e.Client.AppsV1().StatefulSets(e.Namespace).Create, &appsv1.StatefulSet{
		Name: "db",
		Spec: appsv1.StatefulSetSpec{
			Selector:       &metav1.LabelSelector{MatchLabels: labels},
			Template:       corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: e.podIn("a", "dta")},
			UpdateStrategy: appsv1.StatefulSetUpdateStrategy{Type: appsv1.RollingUpdateStatefulSetStrategyType},
		},
	})
	e.expectExplain("sts/db", "pod db-0 is waiting for it")

	e.kubectl(`patch sts db -p '{"spec":{"template":{"spec":{"volumes":[{"name":"data","persistentVolumeClaim":{"claimName":"data"}}]}}}}'`)
	e.expectExplain("sts/db", "set spec.updateStrategy.rollingUpdate.partition to 0")
	e.kubectl(`patch sts db -p '{"spec":{"updateStrategy":{"rollingUpdate":{"partition":0}}}}'`)
	e.expectExplain("sts/db", "corrects the cause, delete the pod")

	_, output := e.ws.Try("kubectl csi-provisioner explain sts/db -n " + e.Namespace)
	command := manual.Suggested(output)[0]
	e.ws.Run(command)
	e.Bound(e.t, "data")

	// A late paste must spare the replacement.
	e.kubectl("wait pod/db-0 --for=condition=PodScheduled --timeout=" + await.Patience.String())
	wantOutput(e.t, e.ws.Run(command), "No resources found")
}
