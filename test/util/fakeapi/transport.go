package fakeapi

import (
	"context"
	"net/http"
	"strconv"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"
)

// Transport answers HTTP requests without a socket. All resources share one sequence of versions,
// and a watch or an exact list can ask for any of them, until a test drops the history. Lists have one page.
type Transport struct{ *Server }

// View decides how far the caches of one client lag behind, and learns what they are told.
type View interface {
	// Cached returns the version of a list that accepts any, given the current one.
	Cached(resource string, current int) int
	// Await blocks while the watch of a resource is frozen. An error ends the watch as expired.
	Await(ctx context.Context, resource string) error
	// Shown notes that a watch has delivered all changes so far.
	Shown(resource string)
}

// UpToDate is the View of a client whose caches never lag.
type UpToDate struct{}

// Cached implements View.
func (UpToDate) Cached(_ string, current int) int { return current }

// Await implements View.
func (UpToDate) Await(context.Context, string) error { return nil }

// Shown implements View.
func (UpToDate) Shown(string) {}

// NewTransport returns a server without objects.
func NewTransport() Transport {
	server := New()
	server.store.history = &history{current: map[string][]Object{}, wakeUps: map[string]chan struct{}{}}
	return Transport{server}
}

// Version returns the version of the latest write.
func (t Transport) Version() int { return t.store.history.version() }

// Objects returns the objects of a resource, sorted by name. The caller must not change them.
func (t Transport) Objects(resource string) []Object {
	return t.store.history.at(resource, t.Version())
}

// Serve answers a request. A watch lasts until ctx ends.
func (t Transport) Serve(ctx context.Context, r *Request, view View) *http.Response {
	var result runtime.Object
	var err error
	switch {
	case r.Verb == "discover":
		result = discover(r)
	case servedKinds()[r.Resource].Empty():
		err = apierrors.NewNotFound(r.Resource.GroupResource(), r.Name)
	case r.Verb == "watch":
		return t.watch(ctx, r, view)
	case r.Verb == "list" && r.query.Get("resourceVersionMatch") == string(metav1.ResourceVersionMatchExact):
		result, err = t.listExactly(r)
	case r.Verb == "list":
		result, err = t.list(r, t.listVersion(r, view))
	default:
		result, err = t.serveObject(r)
	}

	if err != nil {
		return r.Refuse(err)
	}
	if result == nil {
		result = &metav1.Status{Status: metav1.StatusSuccess}
	}
	return r.respond(http.StatusOK, result)
}

func discover(r *Request) *metav1.APIResourceList {
	list := &metav1.APIResourceList{GroupVersion: r.Resource.GroupVersion().String()}
	for resource, kind := range servedKinds() {
		if resource.GroupVersion() == r.Resource.GroupVersion() {
			list.APIResources = append(list.APIResources, metav1.APIResource{Name: resource.Resource, Kind: kind.Kind})
		}
	}
	return list
}

func (t Transport) listVersion(r *Request, view View) int {
	if r.query.Get("resourceVersion") == "0" {
		return view.Cached(r.Resource.Resource, t.Version())
	}
	return t.Version()
}

func (t Transport) listExactly(r *Request) (runtime.Object, error) {
	version, err := strconv.Atoi(r.query.Get("resourceVersion"))
	switch _, oldest := t.store.history.oldest(); {
	case err != nil, version == 0:
		return nil, apierrors.NewBadRequest("an exact list needs a resource version")
	case version < oldest:
		return nil, apierrors.NewResourceExpired("the resource version is too old")
	case version > t.Version():
		return nil, apierrors.NewTimeoutError("the resource version is too large", 0)
	}
	return t.list(r, version)
}

func (t Transport) list(r *Request, version int) (runtime.Object, error) {
	list, err := r.newObject("List")
	if err != nil {
		return nil, err
	}
	var items []runtime.Object
	for _, object := range t.store.history.at(r.Resource.Resource, version) {
		if r.selects(object) {
			items = append(items, object)
		}
	}
	list.(metav1.ListInterface).SetResourceVersion(strconv.Itoa(version))
	return list, meta.SetList(list, items)
}

func (t Transport) serveObject(r *Request) (runtime.Object, error) {
	action, err := r.action()
	if err != nil {
		return nil, err
	}

	// A dry run writes to a copy.
	server := t.Server
	deletion, _ := action.(clienttesting.DeleteActionImpl)
	if r.query.Has("dryRun") || len(deletion.DeleteOptions.DryRun) > 0 {
		server = New()
		for _, object := range t.Objects(r.Resource.Resource) {
			if err := server.store.tracker.Create(r.Resource, object, object.GetNamespace()); err != nil {
				return nil, err
			}
		}
	}
	_, result, err := server.React(action)
	return result, err
}

func (r *Request) action() (clienttesting.Action, error) {
	switch r.Verb {
	case "create":
		object, err := r.Object()
		return clienttesting.NewCreateAction(r.Resource, r.Namespace, object), err
	case "update":
		object, err := r.Object()
		return clienttesting.NewUpdateAction(r.Resource, r.Namespace, object), err
	case "patch":
		patchType := types.PatchType(r.header.Get("Content-Type"))
		return clienttesting.NewPatchAction(r.Resource, r.Namespace, r.Name, patchType, r.Body), nil
	case "delete":
		var options metav1.DeleteOptions
		_, _, err := codecs().UniversalDeserializer().Decode(r.Body, nil, &options)
		return clienttesting.NewDeleteActionWithOptions(r.Resource, r.Namespace, r.Name, options), err
	}
	return clienttesting.NewGetAction(r.Resource, r.Namespace, r.Name), nil
}
