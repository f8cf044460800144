package explain

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spf13/pflag"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// scene is a cluster with a working sidecar and a node in each of the zones a and b. PVC shop/data is
// bound to a volume in zone a, and pod app runs with it on node-a.
type scene struct {
	fixedCluster
	class *storagev1.StorageClass
	claim *corev1.PersistentVolumeClaim
	pv    *corev1.PersistentVolume
	pod   *corev1.Pod
	node  *corev1.Node

	// intercept, if set, sees each request but the watches, one at a time. It may answer the request.
	intercept func(http.ResponseWriter, *http.Request) (answered bool)
	// isBesideSidecar runs the command as if in the sidecar's container.
	isBesideSidecar bool
}

func hoursAgo(n time.Duration) metav1.Time { return metav1.NewTime(time.Now().Add(-n * time.Hour)) }

func inShop(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID(name)}
}

func put[T metav1.Object](s *scene, resource string, object T) T {
	object.SetCreationTimestamp(hoursAgo(20))
	s.fixedCluster[resource] = append(s.fixedCluster[resource], object)
	return object
}

func newScene() *scene {
	sidecar := shop()
	s := &scene{fixedCluster: fixedCluster{"leases": sidecar["leases"], "pods": sidecar.matching("pods", "metadata.name=controller-0")}}
	put(s, "namespaces", &corev1.Namespace{Name: "shop"})
	s.class = put(s, "storageclasses", fixture.Class("fast").Provisioner(driverName).Expandable().Obj())
	s.node = put(s, "nodes", fixture.Node("node-a", map[string]string{"zone": "a"}))
	put(s, "nodes", fixture.Node("node-b", map[string]string{"zone": "b"}))
	s.claim, s.pv = s.addBound("data")
	s.pod = s.addPod("app", "node-a", "data")
	return s
}

func needs(key, value string) *corev1.VolumeNodeAffinity {
	return &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
		MatchExpressions: []corev1.NodeSelectorRequirement{{Key: key, Operator: corev1.NodeSelectorOpIn, Values: []string{value}}},
	}}}}
}

func shopClaim(name string) *fixture.ClaimBuilder {
	return fixture.Claim(name).Namespace("shop").UID(name).Class("fast").For(driverName)
}

func (s *scene) addBound(name string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume) {
	claim := shopClaim(name).Bound("pv-" + name).Finalizer(waits.FinalizerInUse).Obj()
	pv := fixture.PV("pv-" + name).Class("fast").ProvisionedBy(driverName).BoundTo(claim).Phase(corev1.VolumeBound).Obj()
	pv.Spec.NodeAffinity = needs("zone", "a")
	claim.Status.Capacity = pv.Spec.Capacity
	return put(s, "persistentvolumeclaims", claim), put(s, "persistentvolumes", pv)
}

func volumesOf(claims ...string) (volumes []corev1.Volume) {
	for _, name := range claims {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
		volumes = append(volumes, corev1.Volume{Name: name, VolumeSource: source})
	}
	return volumes
}

func (s *scene) addPod(name, node, claim string) *corev1.Pod {
	return put(s, "pods", &corev1.Pod{
		ObjectMeta: inShop(name),
		Spec:       corev1.PodSpec{NodeName: node, Volumes: volumesOf(claim)},
		Status:     corev1.PodStatus{Phase: corev1.PodRunning},
	})
}

// schedulerSays blames a volume, as the scheduler does whenever some nodes are in another zone.
const schedulerSays = "0/2 nodes are available: 1 Insufficient cpu, 1 node(s) had volume node affinity conflict"

func unschedule(pod *corev1.Pod) {
	pod.Spec.NodeName = ""
	pod.Status = corev1.PodStatus{
		Phase: corev1.PodPending,
		Conditions: []corev1.PodCondition{{
			Type:    corev1.PodScheduled,
			Status:  corev1.ConditionFalse,
			Reason:  corev1.PodReasonUnschedulable,
			Message: schedulerSays,
		}},
	}
}

// event records an event that is ten hours old.
func (s *scene) event(kind, name, reason, message string) *corev1.Event {
	return put(s, "events", &corev1.Event{
		InvolvedObject: corev1.ObjectReference{Kind: kind, Namespace: "shop", Name: name, UID: types.UID(name)},
		Type:           corev1.EventTypeWarning,
		Reason:         reason,
		Message:        message,
		LastTimestamp:  hoursAgo(10),
	})
}

func (s *scene) attach(node string) *storagev1.VolumeAttachment {
	a := fixture.Attachment("csi-"+node, driverName, s.pv.Name, node)
	a.Status.Attached = true
	return put(s, "volumeattachments", a)
}

// The functions below are steps from which a test builds its situation.

func unscheduled(s *scene) { unschedule(s.pod) }
func starting(s *scene)    { s.pod.Status.Phase = corev1.PodPending }
func zoneLost(s *scene)    { s.node.Labels["zone"] = "b" }
func unused(s *scene)      { s.pod.Spec.Volumes = nil }
func pvDeleted(s *scene)   { s.pv.DeletionTimestamp = new(hoursAgo(1)) }
func expanded(s *scene)    { s.claim.Spec.Resources = shopClaim("").Size("2Gi").Obj().Spec.Resources }

func selecting(key, value string) func(*scene) {
	return func(s *scene) { s.pod.Spec.NodeSelector = map[string]string{key: value} }
}

func mountFails(s *scene) {
	starting(s)
	s.event("Pod", "app", "FailedMount", `MountVolume.MountDevice failed for volume "pv-data" : bad superblock`)
}

func attachFails(s *scene) {
	starting(s)
	s.event("Pod", "app", "FailedAttachVolume", `AttachVolume.Attach failed for volume "pv-data" : no free slot`)
}

func configFails(s *scene) {
	starting(s)
	s.event("Pod", "app", "FailedMount", `MountVolume.SetUp failed for volume "config" : configmap "x" not found`).LastTimestamp = hoursAgo(9)
}

func resizeFails(s *scene) {
	s.event(wellknown.KindClaim, "data", "VolumeResizeFailed", "the pool is full")
}
func driverFails(s *scene) {
	s.event(wellknown.KindClaim, "data", "ProvisioningFailed", "invalid parameter")
}

func unbound(s *scene) {
	s.claim.Spec.VolumeName = ""
	s.claim.Status = corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimPending}
	s.fixedCluster["persistentvolumes"] = nil
	unscheduled(s)
}

func awaitingPod(s *scene) {
	unbound(s)
	s.class.VolumeBindingMode = new(storagev1.VolumeBindingWaitForFirstConsumer)
}

func ofClass(name *string) func(*scene) {
	return func(s *scene) {
		unbound(s)
		s.claim.Spec.StorageClassName = name
		s.claim.Annotations = nil
	}
}

func available(pv *fixture.PVBuilder) func(*scene) {
	return func(s *scene) {
		s.pv = put(s, "persistentvolumes", pv.Driver(driverName).Phase(corev1.VolumeAvailable).Obj())
	}
}

func tracksCapacity(s *scene) {
	put(s, "csinodes", fixture.CSINode("node-a", driverName, nil))
	put(s, "csinodes", fixture.CSINode("node-b", driverName, nil))
	put(s, "csidrivers", &storagev1.CSIDriver{Name: driverName, Spec: storagev1.CSIDriverSpec{StorageCapacity: new(true)}})
}

func publishes(size string) func(*scene) {
	return func(s *scene) {
		put(s, "csistoragecapacities", &storagev1.CSIStorageCapacity{
			StorageClassName: "fast",
			NodeTopology:     &metav1.LabelSelector{},
			Capacity:         new(resource.MustParse(size)),
		})
	}
}

const quotaSays = "is forbidden: exceeded quota: small, requested: requests.storage=5Gi, used: requests.storage=0, limited: requests.storage=2Gi"

func quotaOf(size string) func(*scene) {
	return func(s *scene) {
		hard := corev1.ResourceList{corev1.ResourceRequestsStorage: resource.MustParse(size)}
		put(s, "resourcequotas", &corev1.ResourceQuota{ObjectMeta: inShop("small"), Spec: corev1.ResourceQuotaSpec{Hard: hard}})
	}
}

func refusedDeployment(pod corev1.PodSpec, refusal string) func(*scene) {
	return func(s *scene) {
		d := put(s, "deployments", &appsv1.Deployment{ObjectMeta: inShop("web")})
		d.Spec.Template.Spec = pod
		d.Status.Conditions = []appsv1.DeploymentCondition{{Type: appsv1.DeploymentReplicaFailure, Status: corev1.ConditionTrue, Message: refusal}}
	}
}

// refusedSet adds StatefulSet db, whose only PVC is disk-db-0.
func refusedSet(refusal string) func(*scene) {
	return func(s *scene) {
		set := put(s, "statefulsets", &appsv1.StatefulSet{ObjectMeta: inShop("db")})
		set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{*shopClaim("disk").Obj()}
		s.event("StatefulSet", "db", "FailedCreate", refusal)
	}
}

// reply is the output of a command, with the fields of its JSON that scripts rely on.
type reply struct {
	Status   Status
	Verdict  string
	Items    []struct{ Object reportObject }
	Warnings []string

	page     string
	json     string
	requests int64
}

// run runs explain or status against the scene.
func (s *scene) run(t *testing.T, newCommand func(*options.Options) query.Command, args string) (r reply) {
	t.Helper()
	var requests atomic.Int64
	var serving sync.Mutex
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if !request.URL.Query().Has("watch") { // The command may end before its caches start to watch.
			requests.Add(1)
			serving.Lock()
			defer serving.Unlock()
			if s.intercept != nil && s.intercept(w, request) {
				return
			}
		}
		s.ServeHTTP(w, request)
	}))
	defer server.Close()

	command := newCommand(options.New(options.Environment{}))
	o := command.Shared()
	o.Connection.AsKubectl = true
	o.BesideSidecar = s.isBesideSidecar
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	o.AddFlags(flags)
	flags.AddFlagSet(o.Own)
	if err := flags.Parse(append(strings.Fields(args), "--master="+server.URL)); err != nil {
		t.Fatal(err)
	}
	o.Args = flags.Args()
	var findings options.Findings
	command.ValidateArgs(&findings)
	o.ValidateShared(&findings)
	if len(findings.Errs) > 0 {
		t.Fatal(findings.Errs)
	}

	var page query.Page
	answer, err := command.Answer(t.Context())
	if answer == nil {
		page.Textf("%v", err)
	} else {
		answer.WriteTable(&page, false)
	}
	encoded, err := json.Marshal(answer)
	if err := errors.Join(err, json.Unmarshal(encoded, &r)); err != nil {
		t.Fatal(err)
	}
	r.page, r.json = page.String(), string(encoded)
	r.requests = requests.Load()
	t.Logf("$ %s %s\n%s", o.Name, args, r.page)
	return r
}

// expect checks that the output, as one line, matches the pattern.
func (r reply) expect(t *testing.T, pattern string) {
	t.Helper()
	if !regexp.MustCompile(pattern).MatchString(query.OneLine(r.page)) {
		t.Errorf("the output does not match %q", pattern)
	}
}
