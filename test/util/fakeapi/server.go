package fakeapi

import (
	"fmt"

	snapfake "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned/fake"
	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
)

// Object is an API object.
type Object interface {
	metav1.Object
	runtime.Object
}

// Server is an API server together with a client. A test injects errors with PrependReactor, and finds the requests
// in Actions. Access reviews allow everything.
type Server struct {
	*fake.Clientset
	store *Store
}

// New returns a server that has the objects. Like the fake clientset, it panics if it cannot store one.
func New(objects ...runtime.Object) *Server {
	client := fake.NewSimpleClientset() //nolint:staticcheck // NewClientset takes long, for server-side apply
	s := &Server{Clientset: client, store: newStore(client.Tracker(), objects)}
	client.PrependReactor("*", "*", s.React)
	return s
}

// NewSnapshots is like New, but returns a client of the snapshot API.
func NewSnapshots(objects ...runtime.Object) *snapfake.Clientset {
	client := snapfake.NewSimpleClientset() //nolint:staticcheck // the module has no other
	s := &Server{store: newStore(client.Tracker(), objects)}
	client.PrependReactor("*", "*", s.React)
	return client
}

func newStore(tracker clienttesting.ObjectTracker, objects []runtime.Object) *Store {
	store := &Store{tracker: tracker, writes: map[schema.GroupVersionResource]int{}}
	for _, object := range objects {
		if err := store.Add(object); err != nil {
			panic(err)
		}
	}
	return store
}

// Tracker returns the stored objects, for a test to read and change without a request.
func (s *Server) Tracker() *Store { return s.store }

// React answers a request. It is the reactor for further clients of this server.
func (s *Server) React(action clienttesting.Action) (handled bool, response runtime.Object, err error) {
	if action.Matches("create", "selfsubjectaccessreviews") {
		return true, &authorizationv1.SelfSubjectAccessReview{Status: authorizationv1.SubjectAccessReviewStatus{Allowed: true}}, nil
	}
	// A patch reads and writes in one step.
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	r := rules{ObjectTracker: s.store.tracker, store: s.store}
	action = action.DeepCopy()
	if update, ok := action.(clienttesting.UpdateActionImpl); ok {
		// client-go would read the response from the store, and fail if the update has removed the last finalizer.
		if err := r.Update(update.Resource, update.Object, update.Namespace); err != nil {
			return true, nil, err
		}
		return true, update.Object, nil
	}
	return clienttesting.ObjectReaction(r)(action)
}

func asObject(o runtime.Object) Object {
	object, ok := o.(Object)
	if !ok {
		panic(fmt.Sprintf("fakeapi: %T has no metadata", o))
	}
	return object
}

// Clone returns a deep copy.
func Clone(o runtime.Object) Object { return asObject(o.DeepCopyObject()) }
