package fakeapi

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// withPV returns a client and the PersistentVolume "pv", which has the finalizer "a".
func withPV(t *testing.T) (corev1client.PersistentVolumeInterface, *corev1.PersistentVolume) {
	t.Helper()
	pvs := New().CoreV1().PersistentVolumes()
	pv, err := pvs.Create(t.Context(), fixture.PV("pv").Finalizer("a").Obj(), metav1.CreateOptions{})
	check(t, err)
	return pvs, pv
}

func TestPatches(t *testing.T) {
	const merge, strategic = types.MergePatchType, types.StrategicMergePatchType
	for name, tc := range map[string]struct {
		kind       types.PatchType
		body       string
		finalizers string
		refusal    metav1.StatusReason
	}{
		"merge":             {merge, `{"metadata":{"finalizers":["b"],"resourceVersion":"VERSION"}}`, "b", ""},
		"strategic":         {strategic, `{"metadata":{"finalizers":["b"]}}`, "b a", ""},
		"strategic removal": {strategic, `{"metadata":{"$deleteFromPrimitiveList/finalizers":["a"]}}`, "", ""},
		"JSON":              {types.JSONPatchType, `[{"op":"add","path":"/metadata/finalizers/-","value":"b"}]`, "a b", ""},
		"no change":         {merge, `{"metadata":{"finalizers":["a"]}}`, "a", ""},
		"another version":   {merge, `{"metadata":{"finalizers":null,"resourceVersion":"1"}}`, "a", metav1.StatusReasonConflict},
		"another UID":       {merge, `{"metadata":{"finalizers":null,"uid":"x"}}`, "a", metav1.StatusReasonInvalid},
		"apply":             {types.ApplyPatchType, `{"metadata":{"finalizers":["b"]}}`, "a", metav1.StatusReasonMethodNotAllowed},
	} {
		t.Run(name, func(t *testing.T) {
			pvs, old := withPV(t)
			body := strings.ReplaceAll(tc.body, "VERSION", old.ResourceVersion)
			response, refusal := pvs.Patch(t.Context(), "pv", tc.kind, []byte(body), metav1.PatchOptions{})
			now, err := pvs.Get(t.Context(), "pv", metav1.GetOptions{})
			check(t, err)
			if got := strings.Join(now.Finalizers, " "); got != tc.finalizers || apierrors.ReasonForError(refusal) != tc.refusal {
				t.Errorf("finalizers %q, error %v; want %q, %q", got, refusal, tc.finalizers, tc.refusal)
			}
			if changed := tc.finalizers != "a"; changed == (now.ResourceVersion == old.ResourceVersion) {
				t.Errorf("the version went from %s to %s", old.ResourceVersion, now.ResourceVersion)
			}
			if refusal == nil && response.ResourceVersion != now.ResourceVersion {
				t.Errorf("the response has version %s, want %s", response.ResourceVersion, now.ResourceVersion)
			}
		})
	}
}

func TestPreconditions(t *testing.T) {
	pvs, old := withPV(t)
	old.Finalizers = nil
	now, err := pvs.Update(t.Context(), old, metav1.UpdateOptions{})
	check(t, err)
	_, outdated := pvs.Update(t.Context(), old, metav1.UpdateOptions{})
	_, replaced := pvs.Update(t.Context(), fixture.PV("pv").UID("x").Obj(), metav1.UpdateOptions{})
	for request, err := range map[string]error{
		"update of an old version": outdated,
		"update of another UID":    replaced,
		"delete of an old version": pvs.Delete(t.Context(), "pv", *metav1.NewRVDeletionPrecondition(old.ResourceVersion)),
		"delete of another UID":    pvs.Delete(t.Context(), "pv", *metav1.NewPreconditionDeleteOptions("x")),
	} {
		if !apierrors.IsConflict(err) {
			t.Errorf("%s: %v, want a conflict", request, err)
		}
	}
	check(t, pvs.Delete(t.Context(), "pv", *metav1.NewRVDeletionPrecondition(now.ResourceVersion)))
}

func TestDeletedObjectStaysUntilItsLastFinalizerGoes(t *testing.T) {
	pvs, pv := withPV(t)
	watcher, err := pvs.Watch(t.Context(), metav1.ListOptions{ResourceVersion: pv.ResourceVersion})
	check(t, err)
	for range 2 {
		check(t, pvs.Delete(t.Context(), "pv", metav1.DeleteOptions{}))
	}
	if _, err := pvs.Update(t.Context(), fixture.PV("pv").Finalizer("a", "b").Obj(), metav1.UpdateOptions{}); !apierrors.IsInvalid(err) {
		t.Errorf("a new finalizer: %v, want it to be invalid", err)
	}
	_, err = pvs.Update(t.Context(), fixture.PV("pv").Obj(), metav1.UpdateOptions{})
	check(t, err)
	watcher.Stop()
	var events []watch.EventType
	for event := range watcher.ResultChan() {
		events = append(events, event.Type)
	}
	if want := []watch.EventType{watch.Modified, watch.Deleted}; !slices.Equal(events, want) {
		t.Errorf("events %v, want %v", events, want)
	}
}

func TestLists(t *testing.T) {
	s := New(fixture.PV("c").Obj(), fixture.PV("gone").Finalizer("a").Obj(), fixture.PV("b").Obj())
	check(t, s.Tracker().Delete(ResourceOf(&corev1.PersistentVolume{}), "", "gone"))
	check(t, s.Tracker().Add(fixture.PV("a").Obj()))
	for selector, want := range map[string][]string{"": {"a", "b", "c"}, "metadata.name=a": {"a"}} {
		list, err := s.CoreV1().PersistentVolumes().List(t.Context(), metav1.ListOptions{FieldSelector: selector})
		check(t, err)
		var names []string
		for _, pv := range list.Items {
			names = append(names, pv.Name)
		}
		if !slices.Equal(names, want) {
			t.Fatalf("%q selects %v, want %v", selector, names, want)
		}
		if last := list.Items[0].ResourceVersion; list.ResourceVersion != last {
			t.Errorf("the list has version %s, and the last write %s", list.ResourceVersion, last)
		}
	}
}
