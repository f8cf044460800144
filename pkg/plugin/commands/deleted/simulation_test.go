package deleted

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// simulation serves a world through a fake API server, and imitates the binder, the workload controllers, the scheduler
// and the kubelet. It shares no logic with the command.
type simulation struct {
	t      *testing.T
	world  *world
	server *fakeapi.Server
	// objects has the content of the server, by type and name.
	objects map[string]fakeapi.Object
	// frozen limits the controllers to making reserved volumes Available.
	frozen bool
	// beforeRequest lets the controllers work. By default they make one move before each list of claims.
	beforeRequest func(clienttesting.Action)
	// writes counts the writes of the command, and deletions has the objects that it has deleted.
	writes    int
	deletions []string
	serial    int
}

func simulate(t *testing.T, changes ...change) *simulation {
	t.Helper()
	return simulateOn(t, fakeapi.New(), newWorld(changes...))
}

// simulateOn is like simulate for a server that the caller has made, which must be empty.
func simulateOn(t *testing.T, server *fakeapi.Server, w *world) *simulation {
	t.Helper()
	s := &simulation{t: t, world: w, server: server, objects: map[string]fakeapi.Object{}}
	s.server.Tracker().OnChange = func(o fakeapi.Object, removed bool) {
		key := fmt.Sprintf("%T/%s", o, o.GetName())
		if s.objects[key] = o; removed {
			delete(s.objects, key)
		}
	}
	if facts := w.namespaces["team"]; !facts.isMissing || !facts.deleted.IsZero() {
		namespace := &corev1.Namespace{Name: "team", CreationTimestamp: metav1.NewTime(facts.created)}
		if facts.isMissing {
			namespace.DeletionTimestamp = &metav1.Time{Time: facts.deleted}
		}
		add(s, namespace)
	}
	add(s, w.class)
	add(s, w.others...)
	add(s, w.pvs...)
	add(s, slices.Collect(maps.Values(w.claims))...)
	add(s, w.pods...)
	add(s, w.sets...)
	add(s, w.quotas...)
	add(s, slices.Concat(slices.Collect(maps.Values(w.attachments))...)...)
	s.beforeRequest = func(a clienttesting.Action) {
		if !a.Matches("list", "persistentvolumeclaims") {
			return
		}
		if moves := s.moves(); len(moves) > 0 {
			moves[0]()
		}
	}
	s.server.PrependReactor("*", "*", s.react)
	return s
}

func (s *simulation) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func isDryRun(action clienttesting.Action) bool {
	switch a := action.(type) {
	case clienttesting.CreateActionImpl:
		return len(a.CreateOptions.DryRun) > 0
	case clienttesting.PatchActionImpl:
		return len(a.PatchOptions.DryRun) > 0
	case clienttesting.DeleteActionImpl:
		return len(a.DeleteOptions.DryRun) > 0
	}
	return false
}

func (s *simulation) react(action clienttesting.Action) (bool, runtime.Object, error) {
	s.beforeRequest(action)
	err := s.world.errs[action.GetVerb()+" "+action.GetResource().Resource]
	if a, ok := action.(clienttesting.PatchActionImpl); ok && err == nil && isDryRun(a) && s.pv(a.Name) != nil {
		patched := s.pv(a.Name).DeepCopy()
		err := json.Unmarshal(a.Patch, patched)
		return true, patched, err
	}
	if err != nil || isDryRun(action) {
		return true, nil, err
	}
	if a, ok := action.(clienttesting.CreateActionImpl); ok {
		switch o := a.Object.(type) {
		case *corev1.PersistentVolumeClaim:
			o.UID, o.Finalizers = s.newUID(), []string{protection}
			o.ManagedFields = []metav1.ManagedFieldsEntry{{Manager: a.CreateOptions.FieldManager}}
		case *corev1.PersistentVolume:
			o.UID, o.CreationTimestamp = s.newUID(), metav1.NewTime(noon)
		}
	}
	handled, response, err := s.server.React(action)
	if verb := action.GetVerb(); err == nil && verb != "list" && verb != "get" {
		s.writes++
	}
	if a, ok := action.(clienttesting.DeleteActionImpl); ok && err == nil {
		s.deletions = append(s.deletions, map[string]string{"pods": "pod/", "persistentvolumeclaims": "pvc/"}[a.Resource.Resource]+a.Name)
	}
	return handled, response, err
}

// newUndeleter starts a run of the command.
func (s *simulation) newUndeleter(o *undeleteCommand) *undeleter {
	c, w := &connection{Interface: s.server, clock: alwaysNoon{}}, *s.world
	w.pvs, w.workloadsByNamespace = stored[*corev1.PersistentVolume](s), map[string]workloads{}
	w.claims = map[types.NamespacedName]*corev1.PersistentVolumeClaim{}
	for _, claim := range stored[*corev1.PersistentVolumeClaim](s) {
		w.claims[keyOf(claim)] = claim
	}
	w.readNamespaces(s.t.Context(), c)
	w.reindex()
	u := o.newUndeleter(&w.clusterState, c)
	u.holdSignals = func(context.Context) func() { return func() {} } // Signals don't work in simulated time.
	return u
}

func (s *simulation) newUID() types.UID {
	s.serial++
	return types.UID(fmt.Sprintf("%08d", s.serial))
}

func add[T fakeapi.Object](s *simulation, objects ...T) {
	for _, o := range objects {
		s.check(s.server.Tracker().Add(o))
	}
}

func stored[T fakeapi.Object](s *simulation) (found []T) {
	for _, o := range s.objects {
		if typed, ok := o.(T); ok {
			found = append(found, typed)
		}
	}
	slices.SortFunc(found, func(a, b T) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return found
}

func (s *simulation) claim(name string) *corev1.PersistentVolumeClaim {
	claim, _ := s.objects["*v1.PersistentVolumeClaim/"+name].(*corev1.PersistentVolumeClaim)
	return claim
}

func (s *simulation) pv(name string) *corev1.PersistentVolume {
	pv, _ := s.objects["*v1.PersistentVolume/"+name].(*corev1.PersistentVolume)
	return pv
}

// edit returns a move that changes the object.
func edit[T fakeapi.Object](s *simulation, o T, change func(T)) func() {
	return func() {
		changed := fakeapi.Clone(o).(T)
		change(changed)
		s.check(s.server.Tracker().Update(fakeapi.ResourceOf(o), changed, o.GetNamespace()))
	}
}

// moves returns what the controllers could do next. Only one of them may be made.
func (s *simulation) moves() (moves []func()) {
	for _, pv := range stored[*corev1.PersistentVolume](s) {
		moves = append(moves, s.moveVolume(pv))
	}
	if !s.frozen {
		pods := stored[*corev1.Pod](s)
		for _, original := range s.world.pods {
			moves = append(moves, s.replacePod(original, pods))
		}
		for _, claim := range stored[*corev1.PersistentVolumeClaim](s) {
			moves = append(moves, s.moveClaim(claim, pods))
		}
		for _, p := range pods {
			moves = append(moves, s.movePod(p))
		}
	}
	return slices.DeleteFunc(moves, func(move func()) bool { return move == nil })
}

func (s *simulation) settle() {
	s.frozen = false
	for moves := s.moves(); len(moves) > 0; moves = s.moves() {
		moves[0]()
	}
}

func (s *simulation) moveVolume(pv *corev1.PersistentVolume) func() {
	if pv.Spec.ClaimRef == nil {
		return nil
	}
	want := corev1.VolumeBound
	switch claim := s.claim(pv.Spec.ClaimRef.Name); {
	case pv.Spec.ClaimRef.UID == "":
		want = corev1.VolumeAvailable
	case claim == nil, claim.UID != pv.Spec.ClaimRef.UID:
		want = corev1.VolumeReleased
	}
	if want == pv.Status.Phase || s.world.binderIsDown {
		return nil
	}
	return edit(s, pv, func(pv *corev1.PersistentVolume) {
		pv.Status.Phase, pv.Status.LastPhaseTransitionTime = want, &metav1.Time{Time: noon}
	})
}

func claimsIn(p *corev1.Pod) (names []string) {
	for _, v := range p.Spec.Volumes {
		if v.PersistentVolumeClaim != nil {
			names = append(names, v.PersistentVolumeClaim.ClaimName)
		}
	}
	return names
}

func (s *simulation) moveClaim(claim *corev1.PersistentVolumeClaim, pods []*corev1.Pod) func() {
	isHeld := slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return p.Spec.NodeName != "" && slices.Contains(claimsIn(p), claim.Name) })
	switch {
	case claim.DeletionTimestamp != nil && slices.Contains(claim.Finalizers, wellknown.FinalizerCloneSource) && !s.world.hasHiddenClone:
		return edit(s, claim, func(claim *corev1.PersistentVolumeClaim) {
			claim.Finalizers = slices.DeleteFunc(claim.Finalizers, func(name string) bool { return name == wellknown.FinalizerCloneSource })
		})
	case claim.DeletionTimestamp != nil && !isHeld && slices.Contains(claim.Finalizers, protection):
		return edit(s, claim, func(claim *corev1.PersistentVolumeClaim) {
			claim.Finalizers = slices.DeleteFunc(claim.Finalizers, func(name string) bool { return name == protection || name == metav1.FinalizerDeleteDependents })
		})
	case claim.DeletionTimestamp == nil && claim.Status.Phase != corev1.ClaimBound && !s.world.binderIsDown:
		return func() { s.bind(claim) }
	}
	return nil
}

// bind gives the claim an empty volume, unless it names one, or the binder has seen a reservation that fits.
func (s *simulation) bind(claim *corev1.PersistentVolumeClaim) {
	name := claim.Spec.VolumeName
	for _, pv := range stored[*corev1.PersistentVolume](s) {
		fits := pv.Spec.Capacity.Storage().Cmp(*claim.Spec.Resources.Requests.Storage()) >= 0
		if pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.Name == claim.Name && pv.Status.Phase == corev1.VolumeAvailable && fits {
			name = cmp.Or(name, pv.Name)
		}
	}
	if name == "" {
		name = "empty-" + string(s.newUID())
		add(s, fixture.PV(name).Class("c").ProvisionedBy(driverName).BoundTo(claim).Obj())
	}
	edit(s, s.pv(name), func(pv *corev1.PersistentVolume) {
		pv.Spec.ClaimRef.UID, pv.Status.Phase = claim.UID, corev1.VolumeBound
	})()
	edit(s, claim, func(claim *corev1.PersistentVolumeClaim) {
		if claim.Spec.VolumeName == "" {
			metav1.SetMetaDataAnnotation(&claim.ObjectMeta, "pv.kubernetes.io/bound-by-controller", "yes")
		}
		claim.Spec.VolumeName, claim.Status.Phase = name, corev1.ClaimBound
	})()
}

func (s *simulation) isUnusable(name string) bool {
	claim := s.claim(name)
	return claim == nil || claim.DeletionTimestamp != nil || claim.Status.Phase != corev1.ClaimBound
}

func (s *simulation) movePod(p *corev1.Pod) func() {
	switch {
	case p.Spec.NodeName == "dead":
	case p.DeletionTimestamp != nil:
		return edit(s, p, func(p *corev1.Pod) { p.Finalizers = nil })
	case p.Status.Phase == corev1.PodSucceeded, slices.ContainsFunc(claimsIn(p), s.isUnusable):
	case p.Spec.NodeName == "":
		return edit(s, p, func(p *corev1.Pod) { p.Spec.NodeName = "node" })
	case controllerKind(p) == "Job" && p.Status.Phase == "" && len(p.Status.Conditions) == 0:
		return edit(s, p, func(p *corev1.Pod) { p.Status.Phase = corev1.PodSucceeded })
	case len(p.Status.Conditions) == 0 && p.Labels["broken"] == "":
		return edit(s, p, func(p *corev1.Pod) { p.Status.Conditions = readyCondition() })
	}
	return nil
}

func controllerKind(p *corev1.Pod) string {
	if len(p.OwnerReferences) == 0 {
		return ""
	}
	return p.OwnerReferences[0].Kind
}

// replacePod imitates the controller of a pod that the world began with. A StatefulSet has the policy OrderedReady.
func (s *simulation) replacePod(original *corev1.Pod, pods []*corev1.Pod) func() {
	kind := controllerKind(original)
	exists := slices.ContainsFunc(pods, func(p *corev1.Pod) bool {
		return p.Labels["replica"] == original.Name && (p.DeletionTimestamp == nil || kind == "StatefulSet")
	})
	create := func() {
		next := original.DeepCopy()
		next.UID, next.DeletionTimestamp, next.Spec.NodeName, next.Status = s.newUID(), nil, "", corev1.PodStatus{}
		if kind == "ReplicaSet" {
			next.Name += fmt.Sprint("-r", s.serial)
		}
		add(s, next)
	}
	if kind == "ReplicaSet" && !exists {
		return create
	}
	if kind != "StatefulSet" || exists {
		return nil
	}
	isBefore := func(p *corev1.Pod) bool {
		return controllerKind(p) == kind && (len(p.Name) < len(original.Name) || (len(p.Name) == len(original.Name) && p.Name < original.Name))
	}
	switch own := s.claim("data-" + original.Name); {
	case len(lists.Filter(lists.Filter(pods, isBefore), serves)) < len(lists.Filter(s.world.pods, isBefore)):
	case own == nil:
		return func() {
			claim := s.world.sets[0].Spec.VolumeClaimTemplates[0].DeepCopy()
			claim.Namespace, claim.Name, claim.UID, claim.Finalizers = "team", "data-"+original.Name, s.newUID(), []string{protection}
			add(s, claim)
		}
	case own.DeletionTimestamp == nil:
		return create
	}
	return nil
}

func serves(p *corev1.Pod) bool { return p.DeletionTimestamp == nil && len(p.Status.Conditions) > 0 }

// alwaysNoon is a clock that stands still.
type alwaysNoon struct{}

func (alwaysNoon) At(time.Time) time.Time { return noon }
