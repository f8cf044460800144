package explain

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/status"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// These tests imitate the events of autoscalers, other schedulers and guest clusters.

func sceneAfter(all ...func(*scene)) *scene {
	s := newScene()
	for _, step := range all {
		step(s)
	}
	return s
}

// reports records an event about the pod that is some hours old.
func reports(component, eventType, reason, message string, hours time.Duration) func(*scene) {
	return func(s *scene) {
		event := s.event("Pod", s.pod.Name, reason, message)
		event.Source.Component = component
		event.Type = eventType
		event.LastTimestamp = hoursAgo(hours)
	}
}

var (
	poolIsFull     = reports("cluster-autoscaler", corev1.EventTypeNormal, "NotTriggerScaleUp", "1 max node group size reached", 10)
	limitIsReached = reports("karpenter", corev1.EventTypeWarning, "FailedScheduling", "all instance types exceed the limits", 10)
)

func scalesUp(hours time.Duration) func(*scene) {
	return reports("cluster-autoscaler", corev1.EventTypeNormal, "TriggeredScaleUp", "pod triggered scale-up", hours)
}

func scheduledBy(name string) func(*scene) {
	return func(s *scene) { s.pod.Spec.SchedulerName = name }
}

// Fargate sets no condition, and uses the newer Event API.
func fargateRefuses(s *scene) {
	s.pod.Spec.SchedulerName = "fargate-scheduler"
	s.pod.Status.Conditions = nil
	event := s.event("Pod", "app", "FailedScheduling", "volumes not supported")
	event.ReportingController = "fargate-scheduler"
	event.EventTime.Time = event.LastTimestamp.Truncate(time.Second)
	event.LastTimestamp = metav1.Time{}
}

// binderSays records an event of kube-controller-manager about the PVC.
func binderSays(eventType, reason string, hours time.Duration) func(*scene) {
	return func(s *scene) {
		event := s.event(wellknown.KindClaim, "data", reason, "a message of the binder")
		event.Source.Component = "persistentvolume-controller"
		event.Type = eventType
		event.LastTimestamp = hoursAgo(hours)
	}
}

var waitsForConsumer = binderSays(corev1.EventTypeNormal, "WaitForFirstConsumer", 10)

// awaitingConsumer is awaitingPod as a tenant can see it, who may not read the class.
func awaitingConsumer(s *scene) {
	awaitingPod(s)
	waitsForConsumer(s)
	s.claim.Annotations = nil
}

func inEmptyZone(s *scene) {
	s.class.AllowedTopologies = fixture.Class("").Allow("zone", "c").Obj().AllowedTopologies
}

func inGuest(s *scene) {
	ofClass(new("of-the-host"))(s)
	delete(s.fixedCluster, "storageclasses")
}

// expectEarly checks that the first lines of the output match the pattern.
func (r reply) expectEarly(t *testing.T, lines int, pattern string) {
	t.Helper()
	all := strings.Split(r.page, "\n")
	reply{page: strings.Join(all[:min(len(all), lines)], "\n")}.expect(t, pattern)
}

// firstScreen is how many lines of the output fit into a terminal of 80 by 24 characters.
const firstScreen = 16

// waysToAsk are the questions about the application of a scene that must get the same cause.
var waysToAsk = []string{"shop/data", "pod/app -n shop", "shop/data --as=tenant", "pod/app -n shop --as=tenant"}

func TestEventsAboutSchedulingAreQuoted(t *testing.T) {
	t.Parallel()
	const full = `For pod app, cluster-autoscaler reported NotTriggerScaleUp \(10h ago\): 1 max node group size reached`
	for name, tc := range map[string]struct {
		state, events steps
		want          string
	}{
		"a full pool and a new PVC":   {state: steps{awaitingConsumer, inEmptyZone}, events: steps{poolIsFull}, want: full},
		"a full pool and a bound PVC": {state: steps{unscheduled, zoneLost}, events: steps{poolIsFull}, want: full},
		"a full pool in the host":     {state: steps{inGuest, waitsForConsumer}, events: steps{poolIsFull}, want: full},
		"an earlier scale-up":         {state: steps{unscheduled}, events: steps{poolIsFull, scalesUp(11)}, want: full},
		"a newer, unrelated event":    {state: steps{unscheduled}, events: steps{poolIsFull, warned("PolicyViolation", "no owner")}, want: full},
		"Fargate": {
			state: steps{awaitingConsumer, fargateRefuses},
			want:  `fargate-scheduler reported FailedScheduling \(10h ago\): volumes not supported`,
		},
		"Karpenter, before kube-scheduler": {
			state:  steps{unscheduled},
			events: steps{limitIsReached, reports("default-scheduler", corev1.EventTypeWarning, "FailedScheduling", schedulerSays, 9)},
			want:   `karpenter reported FailedScheduling \(10h ago\): all instance types`,
		},
		"an unknown tool": {
			state:  steps{awaitingConsumer},
			events: steps{reports("queue", corev1.EventTypeNormal, "Informational", "no room in `root.shop`", 10)},
			want:   `queue reported Informational \(10h ago\): no room in 'root.shop'`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := sceneAfter(slices.Concat(tc.state, tc.events)...)
			for _, args := range waysToAsk {
				s.run(t, NewCommand, args).expectEarly(t, firstScreen, tc.want)
			}

			without := sceneAfter(tc.state...)
			if s.run(t, NewCommand, "-A").page != without.run(t, NewCommand, "-A").page {
				t.Error("the events change explain -A")
			}
			if strings.Contains(s.run(t, status.NewCommand, "").page, "reported") {
				t.Error("status quotes an event")
			}
		})
	}
}

func TestOutdatedEventsAboutSchedulingAreNotQuoted(t *testing.T) {
	t.Parallel()
	const quote = `ago\)`
	gated := func(s *scene) { s.pod.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: "example.com/queue"}} }
	nominated := reports("karpenter", corev1.EventTypeNormal, "Nominated", "a node is being launched", 9)
	refusal := func(scheduler, message string, hours time.Duration) func(*scene) {
		return reports(scheduler, corev1.EventTypeWarning, "FailedScheduling", message, hours)
	}
	expectAnswers(t, map[string]trouble{
		"the pod has a node":      {steps: steps{starting, poolIsFull, limitIsReached}, neverSays: quote},
		"a gated pod":             {steps: steps{unscheduled, gated, poolIsFull, limitIsReached}, neverSays: quote},
		"a scale-up":              {steps: steps{unscheduled, poolIsFull, scalesUp(9)}, neverSays: quote},
		"a nomination":            {steps: steps{unscheduled, limitIsReached, nominated}, neverSays: quote},
		"an earlier pod":          {steps: steps{unscheduled, poolIsFull, func(s *scene) { s.pod.UID = "successor" }}, neverSays: quote},
		"kube-scheduler":          {steps: steps{unscheduled, refusal("default-scheduler", "an earlier cause", 9)}, neverSays: quote},
		"a repeated condition":    {steps: steps{unscheduled, refusal("batch", "an earlier cause", 10), refusal("batch", schedulerSays, 9)}, neverSays: quote},
		"a PVC that now exists":   {steps: steps{unscheduled, warned("FailedBinding", "exceeded quota")}, neverSays: quote},
		"the PVC holds it up":     {steps: steps{unbound, poolIsFull}, neverSays: "NotTriggerScaleUp", stuck: true},
		"the Warning of its gate": {steps: steps{unscheduled, gated, warned("Inadmissible", "no such queue")}, explains: "no such queue"},
		"a pod without a PVC":     {steps: steps{unscheduled, unused, poolIsFull}, args: "pod/app -n shop", explains: "max node group size"},
	})
}

func TestScaleUpThatFails(t *testing.T) {
	t.Parallel()
	const (
		announcement = `For pod app, cluster-autoscaler reported TriggeredScaleUp \(8h ago\): pod triggered scale-up\. `
		failure      = `For pod app, cluster-autoscaler reported FailedScaleUp \(9h ago\): sold out`
	)
	soldOut := reports("cluster-autoscaler", corev1.EventTypeWarning, "FailedScaleUp", "sold out", 9)
	expectAnswers(t, map[string]trouble{
		"a second attempt": {
			steps:     steps{unscheduled, poolIsFull, soldOut, scalesUp(8)},
			explains:  announcement + failure,
			neverSays: "NotTriggerScaleUp",
		},
		"no second attempt": {
			steps:     steps{unscheduled, scalesUp(10), soldOut},
			explains:  failure,
			neverSays: "TriggeredScaleUp",
		},
		"the second attempt succeeds": {
			steps:     steps{starting, soldOut, scalesUp(8)},
			neverSays: "TriggeredScaleUp",
		},
	})
}

// outdatedReplica makes the pod db-0 of StatefulSet db, whose template has changed since.
func outdatedReplica(changes ...func(*appsv1.StatefulSet)) func(*scene) {
	return func(s *scene) {
		set := put(s, "statefulsets", &appsv1.StatefulSet{ObjectMeta: inShop("db")})
		set.Status.Replicas = 1
		set.Status.UpdateRevision = "db-new"
		for _, change := range changes {
			change(set)
		}
		s.pod.ObjectMeta = inShop("db-0")
		s.pod.Labels = map[string]string{appsv1.StatefulSetRevisionLabel: "db-old"}
		s.pod.OwnerReferences = []metav1.OwnerReference{{Kind: "StatefulSet", Name: "db", UID: "db", Controller: new(true)}}
	}
}

func TestPodFromAnEarlierTemplate(t *testing.T) {
	t.Parallel()
	const advice = "Pod db-0 is from an earlier template of StatefulSet db.*cause, delete the pod: kubectl delete pod -n shop"
	typo := func(s *scene) { s.pod.Spec.Volumes = volumesOf("dta") }
	ownsItsPVC := func(s *scene) {
		s.claim.OwnerReferences = []metav1.OwnerReference{{Kind: "Pod", Name: s.pod.Name, UID: s.pod.UID}}
	}
	hasEphemeralVolume := func(s *scene) {
		s.pod.Spec.Volumes = append(s.pod.Spec.Volumes, corev1.Volume{
			Name:      "scratch",
			Ephemeral: &corev1.EphemeralVolumeSource{},
		})
		scratch, _ := s.addBound("db-0-scratch")
		scratch.OwnerReferences = []metav1.OwnerReference{{Kind: "Pod", Name: s.pod.Name, UID: s.pod.UID, Controller: new(true)}}
	}
	troubles := map[string]trouble{
		"the pod owns its PVC": {steps: steps{unscheduled, outdatedReplica(), ownsItsPVC}, neverSays: "kubectl delete"},
		"an ephemeral volume":  {steps: steps{unscheduled, outdatedReplica(), hasEphemeralVolume}, explains: advice},
		"a wrong selector":     {steps: steps{unscheduled, selecting("zoen", "a"), outdatedReplica()}, explains: "nodeSelector.*" + advice},
		"a wrong claimName":    {steps: steps{unscheduled, typo, outdatedReplica()}, args: "sts/db -n shop", explains: "dta: not found.*" + advice},
		"a tenant":             {steps: steps{unscheduled, typo, outdatedReplica()}, args: "pod/db-0 -n shop --as=tenant", explains: advice},
		"the intended PVC":     {steps: steps{awaitingPod, typo, outdatedReplica()}, explains: advice},
		"the pod has a node":   {steps: steps{mountFails, outdatedReplica()}, neverSays: "template"},
	}
	for name, change := range map[string]func(*appsv1.StatefulSet){
		"the same template":     func(set *appsv1.StatefulSet) { set.Status.UpdateRevision = "db-old" },
		"an unobserved change":  func(set *appsv1.StatefulSet) { set.Generation++ },
		"a scaled-down replica": func(set *appsv1.StatefulSet) { set.Spec.Replicas = new(int32(0)) },
		"a deleted StatefulSet": func(set *appsv1.StatefulSet) { set.DeletionTimestamp = new(hoursAgo(1)) },
		"a partition": func(set *appsv1.StatefulSet) {
			set.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateStatefulSetStrategy{Partition: new(int32(1))}
		},
	} {
		troubles[name] = trouble{steps: steps{unscheduled, outdatedReplica(change)}, neverSays: "template"}
	}
	expectAnswers(t, troubles)
}

func TestRequestsForOnePVCDoNotGrowWithItsPods(t *testing.T) {
	t.Parallel()
	requests := func(pods int, args string) int64 {
		s := sceneAfter(awaitingConsumer, outdatedReplica())
		for i := 1; i < pods; i++ {
			s.pod = put(s, "pods", s.pod.DeepCopy())
			s.pod.Name = fmt.Sprint("db-", i)
			s.pod.UID = inShop(s.pod.Name).UID
		}
		poolIsFull(s) // Only the last pod has the event.
		r := s.run(t, NewCommand, args)
		r.expectEarly(t, firstScreen, "max node group size.*earlier template")
		return r.requests
	}
	for _, args := range []string{"shop/data", "sts/db -n shop", "sts/db -n shop --as=tenant"} {
		few := requests(5, args)
		many := requests(500, args)
		t.Logf("%q: %d requests with 5 pods, %d with 500", args, few, many)
		if many > few {
			t.Error("the number of requests grows with the pods")
		}
	}
}

func TestHolderOfAReadWriteOncePodVolumeComesFirst(t *testing.T) {
	t.Parallel()
	s := sceneAfter(unscheduled)
	s.claim.Spec.AccessModes[0] = corev1.ReadWriteOncePod
	s.pod.Status.Conditions[0].Message = strings.Repeat(schedulerSays+". ", 4)
	holder := s.addPod("first", "node-a", "data")
	for _, args := range waysToAsk {
		s.run(t, NewCommand, args).expectEarly(t, 1, "ReadWriteOncePod, and is used by pod first")
	}

	holder.Status.Phase = corev1.PodSucceeded
	s.run(t, NewCommand, "shop/data").expect(t, "^PVC shop/data is bound, but pod app cannot be scheduled")
}

func TestGuestClusterWithoutClasses(t *testing.T) {
	t.Parallel()
	const (
		waiting = "is waiting: no pod uses the PVC"
		missing = "is blocked: .*of-the-host"
	)
	idle := steps{inGuest, unused, waitsForConsumer}
	classDeleted := binderSays(corev1.EventTypeWarning, "ProvisioningFailed", 9)
	expectAnswers(t, map[string]trouble{
		"no pod":             {steps: idle, explains: waiting, neverSays: "not exist|no StorageClass"},
		"a tenant":           {steps: idle, args: "shop/data --as=tenant", explains: waiting},
		"the host's default": {steps: steps{inGuest, ofClass(nil), unused, waitsForConsumer}, explains: waiting},
		"an unscheduled pod": {steps: steps{inGuest, waitsForConsumer}, explains: "Insufficient cpu", neverSays: "not exist", stuck: true},
		"the host fails":     {steps: steps{inGuest, waitsForConsumer, driverFails}, explains: "is failing: invalid parameter", stuck: true},
		"no such event":      {steps: steps{inGuest, unused}, explains: missing, stuck: true},
		"a newer Warning":    {steps: slices.Concat(idle, steps{classDeleted}), explains: missing, stuck: true},
		"other classes":      {steps: steps{ofClass(new("of-the-host")), unused, waitsForConsumer}, explains: missing, stuck: true},
	})
}

func TestPodHasANodeBeforeItsVolume(t *testing.T) {
	t.Parallel()
	const (
		named    = `scheduler "batch" has bound pod app to node node-a`
		bypasses = "bypasses the scheduler"
	)
	bound := func(s *scene) {
		awaitingConsumer(s)
		s.pod.Spec.NodeName = "node-a"
		s.pod.Status.Conditions = nil
	}
	written := func(s *scene) {
		s.pod.ManagedFields = []metav1.ManagedFieldsEntry{{FieldsV1: metav1.NewFieldsV1(`{"f:spec":{"f:nodeName":{}}}`)}}
	}
	outlivedItsPVC := func(s *scene) {
		s.claim.CreationTimestamp = hoursAgo(1)
		s.pod.Status.Phase = corev1.PodRunning
		s.pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionTrue, LastTransitionTime: hoursAgo(19)}}
	}
	expectAnswers(t, map[string]trouble{
		"another scheduler":     {steps: steps{bound, scheduledBy("batch")}, explains: named, neverSays: "nodeName", stuck: true},
		"a tenant":              {steps: steps{bound, scheduledBy("batch")}, args: "pod/app -n shop --as=tenant", explains: named, stuck: true},
		"it binds volumes too":  {steps: steps{scheduledBy("batch")}, neverSays: "batch"},
		"spec.nodeName":         {steps: steps{bound, scheduledBy(corev1.DefaultSchedulerName)}, explains: bypasses, stuck: true},
		"both fields are set":   {steps: steps{bound, scheduledBy("batch"), written}, explains: bypasses, neverSays: "batch", stuck: true},
		"the PVC was recreated": {steps: steps{bound, outlivedItsPVC}, explains: "started before this PVC.*Don't stop it", neverSays: bypasses, stuck: true},
	})
}
