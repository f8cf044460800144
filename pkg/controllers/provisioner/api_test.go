package provisioner

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
)

// apiServer puts injected errors and a log of writes before a fakeapi.Server, and feeds the caches with its changes.
// Tests name an object by the key "<resource>/<namespace>/<name>".
type apiServer struct {
	mu      sync.Mutex // held during each write to server
	server  *fakeapi.Server
	writes  []string // "<verb> <resource> <name>", in order
	deletes int      // number of DELETE requests
	fail    func(verb, resource, name string) error
	denied  map[string]bool // verb on persistentvolumes → denied
	// inspect, if not nil, sees each object that an instance creates or updates.
	inspect func(runtime.Object)
	// distant delays each request by 300 ms.
	distant atomic.Bool

	caches
}

// newAPIServer returns a server with the namespace "default", which is older than the volumes of any test.
func newAPIServer() *apiServer {
	created := metav1.NewTime(time.Now().AddDate(-1, 0, 0))
	a := &apiServer{server: fakeapi.New(&corev1.Namespace{Name: "default", CreationTimestamp: created})}
	a.server.Tracker().OnChange = a.changed
	return a
}

// client returns a client whose requests fail once dead returns true.
func (a *apiServer) client(dead func() bool) *fake.Clientset {
	client := fakeapi.New().Clientset // only its discovery answers by itself
	client.PrependReactor("*", "*", func(action clienttesting.Action) (bool, runtime.Object, error) {
		if dead() {
			return true, nil, errors.New("the process is dead")
		}
		if _, discovery := action.(clienttesting.ActionImpl); discovery {
			return false, nil, nil
		}
		if a.distant.Load() {
			client.Unlock() // The clientset holds its lock during a request, which would block the others and simulated time.
			time.Sleep(300 * time.Millisecond)
			client.Lock()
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
	if create, ok := action.(clienttesting.CreateAction); ok { // An update has the same methods.
		if a.inspect != nil {
			a.inspect(create.GetObject())
		}
		if review, ok := create.GetObject().(*authorizationv1.SelfSubjectAccessReview); ok {
			review.Status.Allowed = a.allows(review.Spec.ResourceAttributes)
			return review, nil
		}
	}
	_, response, err := a.server.React(action)
	return response, err
}

func (a *apiServer) allows(about *authorizationv1.ResourceAttributes) bool {
	if about.Resource == "leases" {
		return a.fail == nil || !apierrors.IsForbidden(a.fail(about.Verb, about.Resource, ""))
	}
	return !a.denied[about.Verb]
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

func keyOf(object metav1.Object) string {
	return fakeapi.ResourceOf(clone(object)).Resource + "/" + object.GetNamespace() + "/" + object.GetName()
}

func splitKey(key string) (resource schema.GroupVersionResource, namespace, name string) {
	parts := strings.SplitN(key, "/", 3)
	group := corev1.SchemeGroupVersion
	switch parts[0] {
	case "storageclasses", "volumeattachments", "volumeattributesclasses":
		group = storagev1.SchemeGroupVersion
	case "leases":
		group = coordinationv1.SchemeGroupVersion
	}
	return group.WithResource(parts[0]), parts[1], parts[2]
}

func clone(object metav1.Object) fakeapi.Object {
	return fakeapi.Clone(object.(runtime.Object)) //nolint:errcheck,forcetypeassert // API types are both
}

func (a *apiServer) get(key string) (fakeapi.Object, error) {
	return a.server.Tracker().Get(splitKey(key))
}

// store creates or replaces an object, whatever its version. The caller holds mu.
func (a *apiServer) store(o metav1.Object) {
	object := clone(o)
	resource := fakeapi.ResourceOf(object)
	err := a.server.Tracker().Update(resource, object, object.GetNamespace())
	if apierrors.IsNotFound(err) {
		_, _, err = a.server.React(clienttesting.NewCreateAction(resource, object.GetNamespace(), object))
	}
	if err != nil {
		panic(err)
	}
}

// edit changes a PersistentVolume like another client. The caller holds mu.
func (a *apiServer) edit(key string, change func(pv *corev1.PersistentVolume)) {
	object, err := a.get(key)
	pv, ok := object.(*corev1.PersistentVolume)
	if !ok {
		panic(fmt.Sprintf("%s is no PersistentVolume: %v", key, err))
	}
	change(pv)
	a.store(pv)
}

// delete deletes an object like another client.
func (a *apiServer) delete(key string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, _, err := a.server.React(clienttesting.NewDeleteAction(splitKey(key)))
	return err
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
