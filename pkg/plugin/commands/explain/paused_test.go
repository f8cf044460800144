package explain

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
)

// pausedDeployment makes pod app belong to the paused Deployment web. The pod's claimName has a
// typo, which the Deployment's template has corrected.
func pausedDeployment(changes ...func(*appsv1.Deployment)) func(*scene) {
	return func(s *scene) {
		awaitingConsumer(s)
		ownedBy("ReplicaSet", "web-abc")(s)
		s.pod.Spec.Volumes = volumesOf("dta")

		deployment := put(s, "deployments", &appsv1.Deployment{ObjectMeta: inShop("web")})
		deployment.Spec.Paused = true
		deployment.Spec.Template.Spec.Volumes = volumesOf("data")
		deployment.Status.Replicas = 1
		for _, change := range changes {
			change(deployment)
		}
	}
}

func TestPausedDeployment(t *testing.T) {
	t.Parallel()
	const note = `Deployment web is paused, so its current template is not rolled out\.`
	paused := steps{pausedDeployment()}
	resumed := func(d *appsv1.Deployment) { d.Spec.Paused = false }
	rolledOut := func(d *appsv1.Deployment) { d.Status.UpdatedReplicas = 1 }
	scaledUp := func(d *appsv1.Deployment) { d.Spec.Replicas = new(int32(2)) }
	withoutPVC := func(d *appsv1.Deployment) { d.Spec.Template.Spec.Volumes = nil }
	withoutPods := func(d *appsv1.Deployment) { d.Status.Replicas = 0 }
	otherPVC := func(s *scene) { s.addBound("cache") }

	expectAnswers(t, map[string]trouble{
		"the Deployment":   {steps: paused, args: "deploy/web -n shop", explains: "dta: not found.*" + note, neverSays: "kubectl rollout"},
		"its pod":          {steps: paused, args: "pod/app -n shop", explains: note},
		"a tenant":         {steps: paused, args: "deploy/web -n shop --as=tenant", explains: note},
		"the missing PVC":  {steps: paused, args: "shop/dta", explains: note},
		"the intended PVC": {steps: paused, explains: "no pod uses the PVC.*waiting for PVC dta.*" + note, neverSays: "not created"},
		"a removed volume": {steps: steps{pausedDeployment(withoutPVC)}, args: "deploy/web -n shop", explains: note},
		"it has no pod":    {steps: steps{pausedDeployment(withoutPods), unused}, explains: "has not created a pod yet.*" + note},

		"it was resumed":   {steps: steps{pausedDeployment(resumed)}, args: "deploy/web -n shop", neverSays: "paused"},
		"it is up to date": {steps: steps{pausedDeployment(rolledOut)}, args: "deploy/web -n shop", neverSays: "paused"},
		"it only scales":   {steps: steps{pausedDeployment(rolledOut, scaledUp)}, neverSays: "paused"},
		"an unrelated PVC": {steps: steps{pausedDeployment(), otherPVC}, args: "shop/cache", neverSays: "paused"},
	})
}

// suspendedJob adds a Job that uses PVC data, and has spec.suspend and a condition.
func suspendedJob(name string, condition batchv1.JobConditionType) func(*scene) {
	return func(s *scene) {
		job := put(s, "jobs", &batchv1.Job{ObjectMeta: inShop(name)})
		job.Spec.Suspend = new(true)
		job.Spec.Template.Spec.Volumes = volumesOf("data")
		job.Status.Conditions = []batchv1.JobCondition{{Type: condition, Status: corev1.ConditionTrue}}
	}
}

func TestSuspendedJob(t *testing.T) {
	t.Parallel()
	const (
		note = `Job backup is suspended, perhaps by a queue, and creates no pod until it is resumed\.`
		job  = "job/backup -n shop"
	)
	backup := suspendedJob("backup", batchv1.JobSuspended)
	archive := suspendedJob("archive", batchv1.JobSuspended)
	waiting := steps{awaitingConsumer, unused, backup}

	expectAnswers(t, map[string]trouble{
		"its PVC":         {steps: waiting, explains: "no pod uses the PVC.*" + note, neverSays: "not created|kubectl patch|Warning"},
		"the Job":         {steps: waiting, args: job, explains: note},
		"a tenant":        {steps: waiting, args: job + " --as=tenant", explains: note},
		"a bound PVC":     {steps: steps{unused, backup}, args: job, explains: note, status: StatusIdle},
		"one of two Jobs": {steps: steps{unused, archive, backup}, args: job, explains: note, neverSays: "archive"},

		"another application": {steps: steps{backup}, args: "pod/app -n shop", neverSays: "suspended"},
		"it is complete":      {steps: steps{unused, suspendedJob("backup", batchv1.JobComplete)}, neverSays: "suspended"},
	})
}

func TestManySuspendedJobsGetOneNote(t *testing.T) {
	t.Parallel()
	s := sceneAfter(awaitingConsumer, unused)
	for i := range 20 {
		suspendedJob(fmt.Sprint("backup-", i), batchv1.JobSuspended)(s)
	}

	if got := strings.Count(s.run(t, NewCommand, "shop/data").page, "suspended"); got != 1 {
		t.Errorf("got %d notes, want 1", got)
	}
}
