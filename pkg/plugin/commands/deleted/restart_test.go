package deleted

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clienttesting "k8s.io/client-go/testing"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

const (
	// pasted is the command that undelete prints for the claim "data".
	pasted       = "pv/old-data --restart --if-uid=0000data"
	createClaims = "create persistentvolumeclaims"
)

var (
	heldByWeb      = all(noVolumes, heldClaim("data"), pod("web", "data"))
	recreatedByWeb = all(noVolumes, recreatedClaim("data"), pod("web", "data"))
	onceCloned     = finalizer("data", wellknown.FinalizerCloneSource)
	// behindUnready has a recreated PVC for db-1, and db-0 is not Ready.
	behindUnready = all(noVolumes, healthy("data-db-0"), recreatedClaim("data-db-1"), statefulSet(2), func(w *world) {
		w.pods[0].Labels["broken"], w.pods[0].Status.Conditions = "true", nil
	})
	heldByReplica = all(noVolumes, heldClaim("data-db-0"), statefulSet(1))
)

func (s *simulation) want(command, wantOutcomes, wantText string) {
	s.t.Helper()
	report, output := s.undelete(command)
	if got := outcomes(report); got != wantOutcomes || !strings.Contains(strings.Join(strings.Fields(output), " "), wantText) {
		s.t.Errorf("undelete %s: got %q, want %q and the words %q in:\n%s", command, got, wantOutcomes, wantText, output)
	}
}

// before lets something happen before each such request that is not a dry run.
func (s *simulation) before(verb, resource string, happen func()) {
	next := s.beforeRequest
	s.beforeRequest = func(a clienttesting.Action) {
		if a.Matches(verb, resource) && !isDryRun(a) {
			happen()
		}
		next(a)
	}
}

// The golden file has the steps in their order.
func TestRestart(t *testing.T) {
	t.Parallel()
	replicas := func(of func(string) change) change { return all(noVolumes, of("data-db-0"), of("data-db-1")) }
	const both = "data-db-0 data-db-1 --restart"
	var transcript strings.Builder
	for _, tc := range []struct {
		name           string
		world          change
		commands, want string // want has the outcomes of the last command, and all deletions
	}{
		{"terminating, and pasted twice", heldByWeb, "data; " + pasted + "; " + pasted, "exit 0 bound: pod/web"},
		{"recreated", recreatedByWeb, "data; " + pasted, "exit 0 bound+Retain: pvc/data pod/web"},
		{"typed twice", recreatedByWeb, "data --restart; data --restart", "exit 0 bound: pvc/data pod/web"},
		{"gone", all(), "data --restart", "exit 0 reserved: "},
		{"too late to be sure", all(recreatedByWeb, noDelay), "data --restart; data --restart", "exit 1 refused: "},
		{"healthy", boundTo("data"), "data --restart", "exit 1 refused: "},
		{"one name is wrong", heldByWeb, "data dta --restart", "exit 1 retained+Retain refused: "},
		{"the PV is terminating", all(heldByWeb, pvDeleted), "data --restart", "exit 1 refused+Retain: "},
		{"doomed", all(boundTo("data-db-0"), statefulSet(1), ownedBy("data-db-0", "v1", "Pod", "db-0")), "data-db-0 --restart", "exit 1 refused+Retain: "},
		{"finished and unscheduled pods", all(heldByWeb, withEphemeral, pod("job", "data"), ofJob, completed, pod("next", "data"), unscheduled),
			"data --restart", "exit 0 bound+Retain: pod/job pod/web"},
		{"a Job and a debug pod are waiting", all(heldByWeb, pod("job", "data"), ofJob, unscheduled, pod("debug", "data"), bare, unscheduled),
			"data --restart", "exit 0 bound+Retain: pod/web"},
		{"it was once cloned", all(recreatedByWeb, onceCloned), pasted, "exit 0 bound+Retain: pvc/data pod/web"},
		{"it has a clone in another namespace", all(recreatedByWeb, onceCloned, func(w *world) { w.hasHiddenClone = true }), pasted, "exit 1 reserved+Retain: pvc/data"},
		{"its replica was removed by a scale-down", all(noVolumes, heldClaim("data-db-1"), ownedBy("data-db-1", "v1", "Pod", "db-1"), pod("job", "data-db-1"), ofJob, completed),
			"data-db-1 --restart", "exit 0 bound+Retain: pod/job"},
		{"the earlier replica is rescued too", all(replicas(recreatedClaim), statefulSet(2), func(w *world) { w.pods[0].Status.Conditions = nil }), both,
			"exit 0 bound+Retain bound+Retain: pvc/data-db-0 pvc/data-db-1 pod/db-0 pod/db-1"},
		{"a pod that lacks another PVC holds up no other", all(heldByWeb, goneClaim("wal"), reservedFor("wal"), pod("db", "data", "wal"), heldClaim("x"), pod("other", "x")),
			"data x --restart", "exit 0 bound+Retain bound+Retain: pod/db pod/web pod/other"},
		{"no obstacles for a StatefulSet", all(heldByReplica, pinned, ownedBy("data-db-0", "example.com/v1", "Database", "db"), finalizer("data-db-0", "foregroundDeletion")),
			"data-db-0 --restart", "exit 0 bound+Retain: pod/db-0"},
		{"scaled to zero", all(noVolumes, recreatedClaim("data-db-0"), statefulSet(0), grownTemplate, ownedBy("data-db-0", "apps/v1", "StatefulSet", "db")),
			"data-db-0 --restart", "exit 0 bound+Retain: pvc/data-db-0"},
		{"only one of a pod's two", all(noVolumes, recreatedClaim("data"), recreatedClaim("wal"), pod("db", "data", "wal")), pasted, "exit 0 bound+Retain: pvc/data pod/db"},
		{"terminating PVCs take turns", all(replicas(heldClaim), statefulSet(2)), both, "exit 0 bound+Retain bound+Retain: pod/db-0 pod/db-1"},
		{"recreated PVCs switch at once", all(replicas(recreatedClaim), statefulSet(2)), both,
			"exit 0 bound+Retain bound+Retain: pvc/data-db-0 pvc/data-db-1 pod/db-0 pod/db-1"},
		{"a shared PVC stops every replica", all(replicas(heldClaim), heldClaim("all"), statefulSet(2, "all")), "all " + both,
			"exit 0 bound+Retain bound+Retain bound+Retain: pod/db-0 pod/db-1"},
		{"another replica is down", all(noVolumes, heldClaim("data-db-0"), healthy("data-db-1"), statefulSet(2), onDeadNode), "data-db-0 --restart", "exit 1 retained+Retain: "},
		{"the first pod doesn't recover", all(heldByWeb, neverReadyAgain, heldClaim("wal"), pod("other", "wal")), "data wal --restart",
			"exit 1 bound+Retain retained+Retain: pod/web"},
		{"the only pod never stops", all(heldByWeb, onDeadNode), "data --restart", "exit 1 reserved+Retain: pod/web"},
		{"the binder is down", all(heldByWeb, binderDown), "data --restart", "exit 1 reserved+Retain: "},
		{"no permission to delete the pod", all(recreatedByWeb, deny("delete", "pods")), pasted, "exit 1 refused: "},
		{"no permission to delete the PVC", all(recreatedByWeb, deny("delete", "persistentvolumeclaims")), pasted, "exit 1 refused: "},
		{"no permission to patch the PVC", all(heldByWeb, deny("patch", "persistentvolumeclaims")), pasted, "exit 1 refused+Retain: "},
		{"the template is not admitted", all(heldByReplica, deny("create", "persistentvolumeclaims")), "data-db-0 --restart", "exit 1 refused+Retain: "},
		{"no permission to patch the PV", all(heldByWeb, deny("patch", "persistentvolumes")), pasted, "exit 1 failed: "},
	} {
		s := simulate(t, tc.world)
		got := s.transcribe(&transcript, tc.name, tc.commands)
		if got += ": " + strings.Join(s.deletions, " "); got != tc.want {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
	golden.Compare(t, "testdata/restart.golden", transcript.String())
}

// Plain undelete reports each refusal instead of offering the restart. The golden file has the ways out.
func TestRestartIsRefused(t *testing.T) {
	t.Parallel()
	namesVolume := func(w *world) { delete(w.claim("data").Annotations, storagehelpers.AnnBoundByController) }
	otherKindOfSet := func(w *world) { w.lastPod().OwnerReferences = owner("example.com/v1", "StatefulSet", "db") }
	importer := ownedBy("data", "example.com/v1", "Import", "disk")
	var transcript strings.Builder
	for _, tc := range []struct {
		name             string
		world            change
		arguments, cause string
	}{
		{"a pod without a controller", all(heldByWeb, bare), "data", "might not come back"},
		{"a running Job", all(recreatedByWeb, ofJob), "data", "might not come back"},
		{"an unknown controller", all(heldByWeb, otherKindOfSet), "data", "might not come back"},
		{"an importer's terminating PVC", all(heldByWeb, importer), "data", "belongs to Import disk"},
		{"an importer's recreated PVC", all(recreatedByWeb, importer), "data", "belongs to Import disk"},
		{"the pod owns a healthy PVC", all(heldByWeb, bare, healthy("home"), ownedBy("home", "v1", "Pod", "web")), "data", "pod web owns PVC home"},
		{"a second deleted PVC", all(heldByWeb, heldClaim("wal"), pod("db", "data", "wal")), "data", "deleted PVC wal"},
		{"a second deleted PVC that is only reserved", all(heldByWeb, heldClaim("wal"), retained, reservedFor("wal"), pod("db", "data", "wal")), "data", "deleted PVC wal"},
		{"a second recreated PVC", all(recreatedByWeb, recreatedClaim("wal"), pod("db", "data", "wal")), "data", "recreated PVC wal"},
		{"a pod on a dead node", all(heldByWeb, pod("lost", "data"), onDeadNode), "data", "pod lost is stopping or not Ready"},
		{"a finalizer", all(recreatedByWeb, finalizer("data", "example.com/backup")), "data", "finalizer example.com/backup"},
		{"a Pending clone", all(recreatedByWeb, onceCloned, withClaim(fixture.Claim("copy").FromClaim("data")), binderDown), "data", "clone copy is still Pending"},
		{"a former clone, and no sidecar", all(recreatedByWeb, onceCloned, func(w *world) { w.sidecar.isActive = false }), "data", "no sidecar is seen to work"},
		{"an earlier replica that is not Ready", behindUnready, "data-db-1", "earlier replica db-0 is not Ready"},
		{"a finished pod that never goes", all(heldByWeb, pod("job", "data"), ofJob, completed, lingering), "data", "pod job is stopping"},
		{"a recreated PVC's pod that never goes", all(recreatedByWeb, pod("a", "data"), lingering, pod("b", "data"), lingering), "data", "pods a, b are stopping"},
		{"volumeName in the manifest", all(recreatedByWeb, namesVolume), "data", "sets volumeName"},
		{"nodeName in the template", all(heldByWeb, pinned), "data", "sets nodeName"},
		{"a template that has grown", all(heldByReplica, grownTemplate), "data-db-0", "does not fit the template"},
		{"a terminating interim volume", all(recreatedByWeb, pvDeleted), "data", "might not be kept"},
		{"data that may be gone", all(recreatedByWeb, noDelay), "data", "the old data may be gone"},
		{"a terminating namespace", all(heldByWeb, namespaceDeleted), "data --trust-namespace", "namespace is Terminating"},
		{"an unreadable namespace", all(heldByWeb, deny("get", "namespaces")), "data --trust-namespace", "get namespaces"},
		{"unreadable pods", all(recreatedByWeb, deny("list", "pods")), "data", "list pods"},
		{"unreadable StatefulSets", all(heldByReplica, deny("list", "statefulsets")), "data-db-0", "list statefulsets"},
	} {
		s := simulate(t, tc.world)
		report, output := s.undelete(tc.arguments)
		transcript.WriteString("\n# " + tc.name + "\n" + output)
		if !strings.Contains(report.Results[0].Next, tc.cause) || strings.Contains(output, "--restart") {
			t.Errorf("%s: want the cause %q, and no restart, in:\n%s", tc.name, tc.cause, output)
		}
		if s.want(tc.arguments+" --restart", "exit 1 refused", tc.cause); len(s.deletions) > 0 {
			t.Errorf("%s: %v were deleted", tc.name, s.deletions)
		}
	}
	golden.Compare(t, "testdata/refusals.golden", transcript.String())
}

func TestRestartDryRunWritesNothing(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{" --dry-run=client", " --dry-run=server"} {
		s := simulate(t, recreatedByWeb, heldClaim("wal"), pod("db", "wal"))
		if s.want("data wal --restart"+flag, "exit 0 bound bound", "It would delete pod/db, pod/web, pvc/data, pvc/wal."); s.writes > 0 {
			t.Errorf("%s: %d writes", flag, s.writes)
		}
	}
	simulate(t, heldByWeb, deny("delete", "pods")).want(pasted+" --dry-run", "exit 1 refused", "a dry run failed")
}

// interrupt runs the pasted command until it wants to create the new claim.
func (s *simulation) interrupt() {
	normal := s.beforeRequest
	s.before("create", "persistentvolumeclaims", func() { s.world.errs[createClaims] = forbidden("persistentvolumeclaims") })
	s.want(pasted, "exit 1 reserved+Retain", "run the same command again")
	s.beforeRequest, s.world.errs[createClaims] = normal, nil
}

func TestMisdirectedRestartWritesNothing(t *testing.T) {
	t.Parallel()
	reset := func(s *simulation) {
		s.want(pasted, "exit 0 bound+Retain", "")
		edit(s, s.claim("data"), func(claim *corev1.PersistentVolumeClaim) {
			claim.DeletionTimestamp, claim.Finalizers = new(metav1.Now()), nil
		})()
		add(s, fixture.Claim("data").Namespace("team").UID("after-the-reset").Obj())
		s.settle()
	}
	for name, prepare := range map[string]func(*simulation){
		"the application was reset since": reset,
		"it was reset, and the volume was reserved manually": func(s *simulation) {
			reset(s)
			edit(s, s.pv("old-data"), func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.UID = "" })()
		},
		"a cluster that was restored in the middle of a restart": func(s *simulation) {
			s.interrupt()
			edit(s, s.pv("old-data"), func(pv *corev1.PersistentVolume) { pv.UID = "restored" })()
		},
		"a later PVC of the name is Terminating": func(s *simulation) {
			edit(s, s.claim("data"), func(claim *corev1.PersistentVolumeClaim) { claim.UID = "later" })()
			edit(s, s.pv("old-data"), func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.UID = "later" })()
		},
	} {
		s := simulate(t, heldByWeb)
		prepare(s)
		s.writes = 0
		if s.want(pasted, "exit 1 refused", "printed for another cluster or another PVC"); s.writes > 0 {
			t.Errorf("%s: %d writes", name, s.writes)
		}
	}
}

func TestInterruptedRestartIsFoundByTheNameOfTheClaim(t *testing.T) {
	t.Parallel()
	s := simulate(t, recreatedByWeb)
	s.interrupt() // Both volumes lack a claim now.
	s.want("data", "exit 0 reserved", pasted)
	s.want("data --restart", "exit 0 bound", "Volume new-data is left over")
}

func TestRestartDoesNotDeleteASuccessor(t *testing.T) {
	t.Parallel()
	s := simulate(t, recreatedByWeb)
	s.before("delete", "persistentvolumeclaims", edit(s, s.claim("data"), func(claim *corev1.PersistentVolumeClaim) { claim.UID = "successor" }))
	if s.want("pv/old-data --restart", "exit 1 refused+Retain", "replaced while the command ran"); len(s.deletions) > 0 {
		t.Errorf("%v were deleted", s.deletions)
	}
}

func TestLateRefusalLeavesNoPodDown(t *testing.T) {
	t.Parallel()
	s := simulate(t, heldByWeb, heldClaim("wal"), pod("other", "wal"))
	s.before("delete", "pods", edit(s, s.world.lastPod(), func(p *corev1.Pod) { p.OwnerReferences = nil }))
	s.want("data wal --restart", "exit 1 bound+Retain refused+Retain", "pod other might not come back")
}

func TestRestartOutlastsPassingErrors(t *testing.T) {
	t.Parallel()
	for _, request := range []string{"list pods", "list statefulsets", "list persistentvolumes", "delete pods", createClaims} {
		s, calls := simulate(t, heldByWeb), 0
		verb, resource, _ := strings.Cut(request, " ")
		s.before(verb, resource, func() {
			calls++
			s.world.errs[request] = map[bool]error{true: apierrors.NewServiceUnavailable("restarting")}[calls%4 == 1]
		})
		s.want(pasted, "exit 0 bound+Retain", "waiting for the API server")
	}
}

func TestRestartUnderAQuota(t *testing.T) {
	t.Parallel()
	const ofClass = "c.storageclass.storage.k8s.io/persistentvolumeclaims"
	for _, tc := range []struct {
		resource         corev1.ResourceName
		used, hard, want string
	}{
		{corev1.ResourceRequestsStorage, "1Gi", "1Gi", "exit 0 bound+Retain"},
		{ofClass, "1", "1", "exit 0 bound+Retain"},
		{corev1.ResourcePods, "2", "1", "exit 0 bound+Retain"},
		{ofClass, "1", "0", "exit 1 refused+Retain"},
	} {
		s := simulate(t, heldByWeb, func(w *world) {
			quota := &corev1.ResourceQuota{Namespace: "team", Name: "q"}
			quota.Status.Used = corev1.ResourceList{tc.resource: resource.MustParse(tc.used)}
			quota.Status.Hard = corev1.ResourceList{tc.resource: resource.MustParse(tc.hard)}
			w.quotas = append(w.quotas, quota)
			w.errs[createClaims] = apierrors.NewForbidden(corev1.Resource("persistentvolumeclaims"), "data", errors.New("exceeded quota: q"))
		})
		creates := 0
		s.before("create", "persistentvolumeclaims", func() { // The quota controller lags behind.
			if creates++; creates == 3 {
				s.world.errs[createClaims] = nil
			}
		})
		s.want(pasted, tc.want, "exceeded quota")
	}
}

// The old PVC has the class "c", but a template without a class gets today's default.
func TestRestartUnderTheQuotaOfANewDefaultClass(t *testing.T) {
	t.Parallel()
	s := simulate(t, heldByReplica, func(w *world) {
		w.sets[0].Spec.VolumeClaimTemplates[0].Spec.StorageClassName = nil
		w.inventory.Classes["new"] = fixture.Class("new").Annotation("storageclass.kubernetes.io/is-default-class", "true").Obj()
		quota := &corev1.ResourceQuota{Namespace: "team", Name: "q"}
		quota.Status.Hard = corev1.ResourceList{"new.storageclass.storage.k8s.io/persistentvolumeclaims": resource.MustParse("0")}
		w.quotas = append(w.quotas, quota)
		w.errs[createClaims] = apierrors.NewForbidden(corev1.Resource("persistentvolumeclaims"), "data", errors.New("exceeded quota: q"))
	})
	s.want("data-db-0 --restart", "exit 1 refused+Retain", "exceeded quota")
}

func TestParallelStatefulSetWaitsForNoEarlierReplica(t *testing.T) {
	t.Parallel()
	s := simulate(t, behindUnready, func(w *world) { w.sets[0].Spec.PodManagementPolicy = appsv1.ParallelPodManagement })
	s.want("data-db-1", "exit 0 reserved", "--restart")
}

func TestRequestsGrowNoFasterThanTheClaims(t *testing.T) {
	t.Parallel()
	for name, accident := range map[string]func(claim string) change{"recreated": recreatedClaim, "Terminating": heldClaim} {
		requests := map[int]int{}
		for _, n := range []int{10, 30} {
			changes, command := []change{noVolumes}, "--restart"
			for i := range n {
				claim := fmt.Sprint("data", i)
				changes, command = append(changes, accident(claim), pod("of-"+claim, claim)), command+" "+claim
			}
			s := simulate(t, changes...)
			s.want(command, "exit 0"+strings.Repeat(" bound+Retain", n), "")
			requests[n] = len(s.server.Actions())
		}
		t.Log(name, requests)
		if requests[30] > 4*requests[10] {
			t.Errorf("30 %s PVCs take %d requests, and 10 take %d", name, requests[30], requests[10])
		}
	}
}

// Most steps read only some PersistentVolumes again, but a deletion must never rest on an old reading.
func TestDeletionsReadTheirVolumesAgain(t *testing.T) {
	t.Parallel()
	s := simulate(t, recreatedByWeb, recreatedClaim("wal"), pod("db", "wal"))
	hasReverted := false
	s.before("delete", "persistentvolumeclaims", func() {
		if interim := s.pv("new-wal"); !hasReverted {
			edit(s, interim, func(pv *corev1.PersistentVolume) {
				pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
			})()
			hasReverted = true
		} else if interim.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimRetain {
			t.Error("PVC wal is deleted although its volume has lost Retain")
		}
	})
	s.want("data wal --restart", "exit 0 bound+Retain bound+Retain", "")
}

func TestNewClaimComesFromTheGoldenReceipt(t *testing.T) {
	t.Parallel()
	kept := fixture.BareClaim("data").Namespace("team").Class("c").FromSnapshot("nightly").Label("app", "web").Finalizer(protection).
		Annotation("meta.helm.sh/release-name", "shop").Annotation(storagehelpers.AnnBoundByController, "yes")
	want, old := kept.Volume("old-data").Obj(), kept.Bound("new-data").For(driverName).SelectedNode("node").Obj()
	want.ManagedFields = []metav1.ManagedFieldsEntry{{
		Manager: "helm", Operation: metav1.ManagedFieldsOperationApply, APIVersion: "v1", FieldsType: "FieldsV1", FieldsV1: metav1.NewFieldsV1(`{"f:spec":{}}`),
	}}
	old.UID, old.ManagedFields, old.OwnerReferences = uidOf("data"), want.ManagedFields, owner("apps/v1", "StatefulSet", "dead")
	s := simulate(t, recreatedByWeb, func(w *world) { w.claims[keyOf(old)] = old })
	receipt := func() string { return s.pv("old-data").Annotations[wellknown.AnnUndeleted] + "\n" }

	s.interrupt()
	golden.Compare(t, "testdata/receipt-restarting.golden.json", receipt())
	s.want(pasted, "exit 0 bound", "")
	golden.Compare(t, "testdata/receipt-restarted.golden.json", receipt())

	got := s.claim("data")
	want.UID, want.ResourceVersion, want.CreationTimestamp, want.Status = got.UID, got.ResourceVersion, got.CreationTimestamp, got.Status
	if diff := cmp.Diff(asJSON(t, want), asJSON(t, got)); diff != "" {
		t.Errorf("the new PVC differs (-want +got):\n%s", diff)
	}
}

func asJSON(t *testing.T, claim *corev1.PersistentVolumeClaim) string {
	t.Helper()
	text, err := json.MarshalIndent(claim, "", " ")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestRestartFlags(t *testing.T) {
	t.Parallel()
	for commandLine, want := range map[string]string{
		"--all -n team --restart":           "cannot be combined",
		"data --restart --as-claim=old":     "cannot be combined",
		"data --restart --reserve-now":      "cannot be combined",
		"shop/data team/data --restart":     "one namespace",
		"data --if-uid=0000data":            "needs --restart",
		"data --restart --if-uid=":          "first 8 characters",
		"data --restart --if-uid=0000data,": "first 8 characters",
	} {
		if _, err := parse(commandLine); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", commandLine, err, want)
		}
	}
}

// The StatefulSet can't create the pod while one of its PVCs is Terminating.
func TestPVCsOfAReplicaAreCompanionsWithoutItsPod(t *testing.T) {
	t.Parallel()
	podless := func(w *world) {
		templates := &w.sets[0].Spec.VolumeClaimTemplates
		*templates = append(*templates, *fixture.BareClaim("wal").Class("c").Obj())
		w.pods = nil
	}
	held := all(noVolumes, heldClaim("data-db-0"), statefulSet(1), podless, pod("backup", "data-db-0"), ofJob, completed)
	pending := all(goneClaim("wal-db-0"), withClaim(fixture.Claim("wal-db-0")), binderDown)

	simulate(t, held, recreatedClaim("wal-db-0")).want("data-db-0 --restart", "exit 1 refused+Retain", "recreated PVC wal-db-0")
	simulate(t, held, pending).want("data-db-0 --restart", "exit 1 refused+Retain", "deleted PVC wal-db-0")
	simulate(t, held, healthy("wal-db-0"), recreatedClaim("wal-db-1")).want("data-db-0 --restart", "exit 0 bound+Retain", "")
}

func TestSharedPVCIsACompanionOnlyOfAnExpectedReplica(t *testing.T) {
	t.Parallel()
	scaledTo := func(replicas int32) change {
		return func(w *world) {
			w.sets[0].Spec.Replicas = &replicas
			w.pods = nil
		}
	}
	stillStopping := all(lingering, func(w *world) { w.sets[0].Spec.Replicas = new(int32(0)) })
	held := all(heldClaim("shared"), pod("web", "shared"))
	recreatedWAL := all(recreatedClaim("wal-db-0"), func(w *world) {
		templates := &w.sets[0].Spec.VolumeClaimTemplates
		*templates = append(*templates, *fixture.BareClaim("wal").Class("c").Obj())
	})
	for name, tc := range map[string]struct {
		world        change
		want, saying string
	}{
		"scaled to zero, and it is Terminating": {all(scaledTo(0), held), "exit 0 bound+Retain", "undelete -n team shared"},
		"scaled to zero, and it is recreated":   {all(scaledTo(0), recreatedClaim("shared")), "exit 0 bound+Retain", ""},
		"the replica is expected":               {all(scaledTo(1), held), "exit 1 refused", "deleted PVC shared"},
		"the replica is still stopping":         {all(stillStopping, held), "exit 1 refused", "deleted PVC shared"},
		"a PVC of the replica itself":           {all(scaledTo(0), recreatedWAL), "exit 1 refused", "recreated PVC wal-db-0"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := simulate(t, noVolumes, recreatedClaim("data-db-0"), statefulSet(1, "shared"), tc.world)
			s.want("data-db-0 --restart", tc.want, tc.saying)
		})
	}
}

func TestMisfitIsIgnoredOnlyIfTheStatefulSetIsNewer(t *testing.T) {
	t.Parallel()
	enlarged := func(setIsNewerBy time.Duration) change {
		return all(noVolumes, recreatedClaim("data-db-0"), statefulSet(1), func(w *world) {
			claim := w.claim("data-db-0")
			claim.Spec.Resources.Requests[corev1.ResourceStorage] = resource.MustParse("2Gi")
			claim.CreationTimestamp.Time = noon.Add(-30 * time.Minute)
			w.sets[0].CreationTimestamp.Time = claim.CreationTimestamp.Add(setIsNewerBy)
		})
	}
	simulate(t, enlarged(time.Minute)).want("data-db-0 --restart", "exit 0 bound+Retain", "")
	simulate(t, enlarged(-time.Minute)).want("data-db-0 --restart", "exit 1 refused", "does not fit")
}
