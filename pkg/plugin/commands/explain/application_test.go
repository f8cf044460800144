package explain

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func ownedBy(kind, name string) func(*scene) {
	return func(s *scene) {
		s.pod.Labels = map[string]string{"pod-template-hash": "abc"}
		s.pod.OwnerReferences = []metav1.OwnerReference{{Kind: kind, Name: name, Controller: new(true)}}
	}
}

// workloads adds one of each kind, all named web.
func workloads(s *scene) {
	put(s, "deployments", &appsv1.Deployment{ObjectMeta: inShop("web")})
	put(s, "statefulsets", &appsv1.StatefulSet{ObjectMeta: inShop("web")})
	put(s, "daemonsets", &appsv1.DaemonSet{ObjectMeta: inShop("web")})
	put(s, "jobs", &batchv1.Job{ObjectMeta: inShop("web")})
}

// withCache gives the pod a healthy PVC that comes first, both in its spec and by name.
func withCache(s *scene) {
	_, pv := s.addBound("cache")
	pv.Spec.NodeAffinity = nil
	s.pod.Spec.Volumes = volumesOf("cache", "data")
}

func TestSpellingsOfTheQuestion(t *testing.T) {
	t.Parallel()
	troubles := map[string]trouble{}
	for args, owner := range map[string]func(*scene){
		"pod/app":                    ownedBy("Cluster", "web"),
		"po app --as=tenant":         ownedBy("Cluster", "web"),
		"pvc data":                   ownedBy("Cluster", "web"),
		"PersistentVolumeClaim/data": ownedBy("Cluster", "web"),
		"deploy/web":                 ownedBy("ReplicaSet", "web-abc"),
		"Deployment.v1.apps/web":     ownedBy("ReplicaSet", "web-abc"),
		"statefulsets web":           ownedBy("StatefulSet", "web"),
		"ds/web":                     ownedBy("DaemonSet", "web"),
		"job.batch/web":              ownedBy("Job", "web"),
	} {
		troubles[args] = trouble{
			steps:    steps{mountFails, workloads, owner},
			args:     args + " -n shop",
			explains: "^PVC shop/data is bound, but pod app .*bad superblock",
		}
	}
	expectAnswers(t, troubles)
}

func TestQuestionsAboutApplications(t *testing.T) {
	t.Parallel()
	const pod = "pod/app -n shop"
	expectAnswers(t, map[string]trouble{
		"the second PVC fails to mount": {
			steps:    steps{mountFails, withCache},
			args:     pod,
			explains: "^PVC shop/data .*Pod app also uses PVC cache",
		},
		"the second PVC is not attached": {
			steps:    steps{starting, withCache, func(s *scene) { s.attach("node-b") }},
			args:     pod,
			explains: "^PVC shop/data .*still attached",
		},
		"the second PVC is Pending": {
			steps:    steps{unbound, driverFails, withCache},
			args:     pod,
			explains: "^PVC shop/data is failing",
			stuck:    true,
		},
		"the second PVC has no room": {
			steps: steps{awaitingPod, tracksCapacity, publishes("1Mi"), func(s *scene) {
				put(s, "persistentvolumeclaims", shopClaim("cache").Size("1Ki").Obj())
				s.pod.Spec.Volumes = volumesOf("cache", "data")
			}},
			args:     pod,
			explains: "^PVC shop/data .*has room for 1Gi",
			stuck:    true,
		},
		"the second PVC is missing": {
			steps:    steps{unscheduled, func(s *scene) { s.pod.Spec.Volumes = volumesOf("data", "logs") }},
			args:     pod,
			explains: "^PVC shop/logs: not found.*also uses PVC data",
		},
		"one of two pods of a PVC": {
			steps:    steps{mountFails, func(s *scene) { unschedule(s.addPod("other", "", "data")) }},
			args:     "pod/other -n shop",
			explains: "is bound, but pod other",
		},
		"a StatefulSet without pods": {
			steps:    steps{refusedSet("create Claim disk-db-0 for Pod db-0: denied")},
			args:     "sts/db -n shop",
			explains: "^PVC shop/disk-db-0.*denied",
		},
		"a failed Job": {
			steps:    steps{workloads, ownedBy("Job", "web"), crashing, func(s *scene) { s.pod.Status.Phase = corev1.PodFailed }},
			args:     "job/web -n shop",
			explains: "pod app has failed.*No space left",
		},
		"no PVC": {
			steps:    steps{unused, configFails},
			args:     pod,
			explains: "^Pod shop/app uses no PVC, so no storage is involved.*configmap",
			status:   StatusIdle,
		},
		"an inline volume": {
			steps: steps{mountFails, func(s *scene) {
				s.pod.Spec.Volumes[0].VolumeSource = corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{}}
			}},
			args:      pod,
			explains:  "uses no PVC.*bad superblock",
			neverSays: "no storage",
		},
		"no such pod": {
			args:     "pod/nobody -n shop",
			explains: "^Pod shop/nobody: not found$",
		},
		"a CronJob without a namespace": {
			args:     "cronjob/backup",
			explains: "not found.*one of its pods",
		},
		"the bare name of a pod": {
			args:     "app -n shop",
			explains: "^PVC shop/app: not found.*explain pod/app -n shop",
		},
	})
}

func TestNamespacesWithTheNameOfAKind(t *testing.T) {
	t.Parallel()
	for _, namespace := range []string{"pod", "job"} {
		s := newScene()
		s.claim.Namespace = namespace
		s.pv.Spec.ClaimRef.Namespace = namespace
		s.addPod("data", "node-a", "other").Namespace = namespace

		s.run(t, NewCommand, namespace+"/data").expect(t, "^PVC "+namespace+"/data is not waiting")
		s.run(t, NewCommand, namespace+"/data -n "+namespace).expect(t, "^PVC "+namespace+"/data is not waiting")
		s.run(t, NewCommand, namespace+"/gone").expect(t, "PVC "+namespace+"/gone: not found")
	}
}

func TestNameOfAnEphemeralVolumeIsTaken(t *testing.T) {
	t.Parallel()
	const pod, clash = "pod/app -n shop", "pod app needs the PVC's name for an ephemeral volume, and does not own the PVC"
	taken := func(s *scene) {
		unscheduled(s)
		s.claim, s.pv = s.addBound("app-scratch")
		ephemeral := corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}}
		s.pod.Spec.Volumes = append(s.pod.Spec.Volumes, corev1.Volume{Name: "scratch", VolumeSource: ephemeral})
	}
	owned := func(s *scene) {
		s.claim.OwnerReferences = []metav1.OwnerReference{{UID: s.pod.UID, Controller: new(true)}}
	}
	deleted := func(s *scene) { s.claim.DeletionTimestamp = new(hoursAgo(1)) }
	expectAnswers(t, map[string]trouble{
		"by a Bound PVC":       {steps: steps{taken}, args: pod, explains: "^PVC shop/app-scratch is bound, but " + clash, shows: clash, status: StatusIdle},
		"a tenant asks":        {steps: steps{taken}, args: pod + " --as=tenant", explains: clash},
		"by a Pending PVC":     {steps: steps{taken, awaitingPod}, args: pod, explains: clash, shows: clash},
		"by a Terminating PVC": {steps: steps{taken, deleted}, args: pod, explains: clash, neverSays: "rename", stuck: true},
		"the pod's other PVC":  {steps: steps{taken}, explains: "also needs PVC app-scratch, which it does not own"},
		"by the pod's own PVC": {steps: steps{taken, owned}, args: pod, neverSays: "not own"},
	})
}
