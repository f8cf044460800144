package provisioner

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
)

// apiServer is an API server for tests with synctest. It keeps objects that are being deleted while they have finalizers, rejects new
// finalizers on them, and checks UIDs and resource versions. test/integration tests the rest with a real API server.
type apiServer struct {
	mu      sync.Mutex
	version int
	objects map[string]metav1.Object // "<resource>/<namespace>/<name>" → as stored
	writes  []string                 // "<verb> <resource> <name>", in order
	deletes int                      // number of DELETE requests
	fail    func(verb, resource, name string) error
	denied  map[string]bool // verb on persistentvolumes → denied

	caches
}

func newAPIServer() *apiServer { return &apiServer{objects: map[string]metav1.Object{}} }

// client returns a client whose requests fail once dead returns true.
func (a *apiServer) client(dead func() bool) *fake.Clientset {
	client := &fake.Clientset{}
	client.AddReactor("*", "*", func(action clienttesting.Action) (bool, runtime.Object, error) {
		if dead() {
			return true, nil, errors.New("the process is dead")
		}
		object, err := a.react(action)
		return true, object, err
	})
	return client
}

func (a *apiServer) react(action clienttesting.Action) (runtime.Object, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	verb, resource := action.GetVerb(), action.GetResource().Resource
	name := nameOf(action)
	if verb != "get" && verb != "list" && resource != "selfsubjectaccessreviews" { // which stores nothing
		a.writes = append(a.writes, fmt.Sprintf("%s %s %s", verb, resource, name))
	}
	if verb == "delete" {
		a.deletes++
	}
	if a.fail != nil {
		if err := a.fail(verb, resource, name); err != nil {
			return nil, err
		}
	}
	if resource == "persistentvolumes" && a.denied[verb] {
		return nil, apierrors.NewForbidden(action.GetResource().GroupResource(), name, fmt.Errorf("cannot %s resource %q", verb, resource))
	}
	key := resource + "/" + action.GetNamespace() + "/" + name
	switch action := action.(type) {
	case clienttesting.CreateAction: // also an update
		object, ok := action.GetObject().DeepCopyObject().(metav1.Object)
		if !ok {
			return nil, fmt.Errorf("%T is no object", action.GetObject())
		}
		if review, ok := object.(*authorizationv1.SelfSubjectAccessReview); ok {
			about := review.Spec.ResourceAttributes
			review.Status.Allowed = !a.denied[about.Verb]
			if about.Resource == "leases" {
				review.Status.Allowed = a.fail == nil || !apierrors.IsForbidden(a.fail(about.Verb, about.Resource, ""))
			}
			return review, nil
		}
		if verb == "create" {
			return a.create(key, object)
		}
		return a.update(key, object)
	case clienttesting.PatchAction:
		return a.patch(key, action.GetPatch())
	case clienttesting.DeleteAction:
		return nil, a.delete(key, action.GetDeleteOptions().Preconditions)
	}
	if verb == "list" {
		return a.list(action), nil
	}
	return a.get(key)
}

// list returns the PersistentVolumes that the field selector matches, or all VolumeAttachments or Leases.
func (a *apiServer) list(action clienttesting.Action) runtime.Object {
	if action.GetResource().Resource == "leases" {
		list := &coordinationv1.LeaseList{}
		for _, key := range slices.Sorted(maps.Keys(a.objects)) {
			if lease, ok := a.objects[key].(*coordinationv1.Lease); ok {
				list.Items = append(list.Items, *lease.DeepCopy())
			}
		}
		return list
	}
	if list, ok := map[string]runtime.Object{"events": &corev1.EventList{}, "pods": &corev1.PodList{}, "resourcequotas": &corev1.ResourceQuotaList{}}[action.GetResource().Resource]; ok {
		return list // there are none
	}
	if action.GetResource().Resource == "volumeattachments" {
		list := &storagev1.VolumeAttachmentList{}
		for _, key := range slices.Sorted(maps.Keys(a.objects)) {
			if attachment, ok := a.objects[key].(*storagev1.VolumeAttachment); ok {
				list.Items = append(list.Items, *attachment.DeepCopy())
			}
		}
		return list
	}
	selector := fields.Everything()
	if action, ok := action.(clienttesting.ListAction); ok {
		selector = action.GetListRestrictions().Fields
	}
	list := &corev1.PersistentVolumeList{}
	for _, key := range slices.Sorted(maps.Keys(a.objects)) {
		if pv, ok := a.objects[key].(*corev1.PersistentVolume); ok && selector.Matches(fields.Set{metav1.ObjectNameField: pv.Name}) {
			list.Items = append(list.Items, *pv.DeepCopy())
		}
	}
	return list
}

func nameOf(action clienttesting.Action) string {
	switch action := action.(type) {
	case interface{ GetName() string }:
		return action.GetName()
	case clienttesting.CreateAction:
		if object, ok := action.GetObject().(metav1.Object); ok {
			return object.GetName()
		}
	}
	return ""
}

func resourceOf(key string) schema.GroupResource {
	var resource string
	for i := range key {
		if key[i] == '/' {
			resource = key[:i]
			break
		}
	}
	return schema.GroupResource{Resource: resource}
}

func (a *apiServer) get(key string) (runtime.Object, error) {
	object, ok := a.objects[key]
	if !ok {
		return nil, apierrors.NewNotFound(resourceOf(key), key)
	}
	return clone(object).(runtime.Object), nil //nolint:errcheck,forcetypeassert // both interfaces are of one object
}

func clone(object metav1.Object) metav1.Object {
	return object.(runtime.Object).DeepCopyObject().(metav1.Object) //nolint:errcheck,forcetypeassert // API types are both
}

func (a *apiServer) create(key string, object metav1.Object) (runtime.Object, error) {
	if a.objects[key] != nil {
		return nil, apierrors.NewAlreadyExists(resourceOf(key), key)
	}
	object.SetNamespace(strings.Split(key, "/")[1])
	if object.GetUID() == "" {
		object.SetUID(types.UID(fmt.Sprintf("uid-%d", a.version+1)))
	}
	if created := object.GetCreationTimestamp(); created.IsZero() {
		object.SetCreationTimestamp(metav1.Now().Rfc3339Copy())
	}
	a.store(key, object)
	return a.get(key)
}

func (a *apiServer) update(key string, object metav1.Object) (runtime.Object, error) {
	old, ok := a.objects[key]
	switch {
	case !ok:
		return nil, apierrors.NewNotFound(resourceOf(key), key)
	case object.GetResourceVersion() != "" && object.GetResourceVersion() != old.GetResourceVersion():
		return nil, apierrors.NewConflict(resourceOf(key), key, errors.New("the object has been modified"))
	case old.GetDeletionTimestamp() != nil && slices.ContainsFunc(object.GetFinalizers(), func(f string) bool { return !slices.Contains(old.GetFinalizers(), f) }):
		return nil, apierrors.NewInvalid(schema.GroupKind{Kind: "Object"}, key, nil)
	}
	object.SetDeletionTimestamp(old.GetDeletionTimestamp())
	a.store(key, object)
	return object.(runtime.Object), nil //nolint:errcheck,forcetypeassert // API types are both
}

// patch applies a patch that adds or removes a finalizer.
func (a *apiServer) patch(key string, body []byte) (runtime.Object, error) {
	stored, ok := a.objects[key]
	if !ok {
		return nil, apierrors.NewNotFound(resourceOf(key), key)
	}
	var patch struct {
		Metadata struct {
			UID     types.UID `json:"uid"`
			Version string    `json:"resourceVersion"`
			Add     []string  `json:"finalizers"`
			Remove  []string  `json:"$deleteFromPrimitiveList/finalizers"`
		} `json:"metadata"`
	}
	if err := json.Unmarshal(body, &patch); err != nil {
		return nil, err
	}
	object := clone(stored)
	switch {
	case patch.Metadata.UID != object.GetUID():
		return nil, apierrors.NewInvalid(schema.GroupKind{Kind: "Object"}, key, nil)
	case patch.Metadata.Version != "" && patch.Metadata.Version != object.GetResourceVersion():
		return nil, apierrors.NewConflict(resourceOf(key), key, errors.New("the object has been modified"))
	}
	finalizers := slices.DeleteFunc(object.GetFinalizers(), func(f string) bool { return slices.Contains(patch.Metadata.Remove, f) })
	object.SetFinalizers(append(finalizers, patch.Metadata.Add...))
	a.store(key, object)
	return object.(runtime.Object), nil //nolint:errcheck,forcetypeassert // API types are both
}

func (a *apiServer) delete(key string, preconditions *metav1.Preconditions) error {
	stored, ok := a.objects[key]
	switch {
	case !ok:
		return apierrors.NewNotFound(resourceOf(key), key)
	case preconditions != nil && preconditions.UID != nil && *preconditions.UID != stored.GetUID():
		return apierrors.NewConflict(resourceOf(key), key, errors.New("another UID"))
	}
	object := clone(stored)
	if object.GetDeletionTimestamp() == nil {
		now := metav1.NewTime(time.Now())
		object.SetDeletionTimestamp(&now)
	}
	a.store(key, object)
	return nil
}

// store stores the object, or deletes it if it is terminating without finalizers, and updates the caches.
func (a *apiServer) store(key string, object metav1.Object) {
	a.version++
	object.SetResourceVersion(strconv.Itoa(a.version))
	now := object
	if object.GetDeletionTimestamp() != nil && len(object.GetFinalizers()) == 0 {
		delete(a.objects, key)
		now = nil
	} else {
		a.objects[key] = object
	}
	a.behind = append(a.behind, change{key, now})
	if !a.lagging {
		a.catchUp()
	}
}

func (a *apiServer) failing(fail func(verb, resource, name string) error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.fail = fail
}

// wrote returns the number of writes that begin with prefix.
func (a *apiServer) wrote(prefix string) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	n := 0
	for _, line := range a.writes {
		if strings.HasPrefix(line, prefix) {
			n++
		}
	}
	return n
}
