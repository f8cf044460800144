package fakeapi

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// Request is a parsed HTTP request. It can be served after its sender has gone.
type Request struct {
	// Verb is as in RBAC, or "discover" for a path without a resource.
	Verb            string
	Resource        schema.GroupVersionResource
	Namespace, Name string
	Body            []byte

	header http.Header
	query  url.Values
	labels labels.Selector
	fields fields.Selector
}

var verbs = map[string]string{
	http.MethodGet:    "get",
	http.MethodPost:   "create",
	http.MethodPut:    "update",
	http.MethodPatch:  "patch",
	http.MethodDelete: "delete",
}

// Parse reads a request, and closes its body.
func Parse(raw *http.Request) (*Request, error) {
	r := &Request{Verb: verbs[raw.Method], header: raw.Header, query: raw.URL.Query()}
	r.parsePath(raw.URL.Path)
	switch {
	case r.Resource.Resource == "":
		r.Verb = "discover"
	case r.query.Get("watch") == "true":
		r.Verb = "watch"
	case r.Verb == "get" && r.Name == "":
		r.Verb = "list"
	}

	var bodyErr, labelErr, fieldErr error
	if raw.Body != nil {
		defer raw.Body.Close()
		r.Body, bodyErr = io.ReadAll(raw.Body)
	}
	r.labels, labelErr = labels.Parse(r.query.Get("labelSelector"))
	r.fields, fieldErr = fields.ParseSelector(r.query.Get("fieldSelector"))
	return r, errors.Join(bodyErr, labelErr, fieldErr)
}

func (r *Request) parsePath(path string) {
	next := func() (part string) {
		part, path, _ = strings.Cut(strings.TrimPrefix(path, "/"), "/")
		return part
	}
	if next() == "apis" {
		r.Resource.Group = next()
	}
	r.Resource.Version = next()
	r.Resource.Resource = next()
	r.Name = next()
	if r.Resource.Resource == "namespaces" && path != "" {
		r.Namespace = r.Name
		r.Resource.Resource = next()
		r.Name = next()
	}
}

// IsStreamingList reports whether the request is a watch that takes the place of a list.
func (r *Request) IsStreamingList() bool { return r.query.Get("sendInitialEvents") == "true" }

// Object decodes the body of a create or an update.
func (r *Request) Object() (Object, error) {
	object, _, err := codecs().UniversalDeserializer().Decode(r.Body, nil, nil)
	if err != nil {
		return nil, err
	}
	object.GetObjectKind().SetGroupVersionKind(schema.GroupVersionKind{})
	return asObject(object), nil
}

// selects reports whether a list or a watch includes the object.
func (r *Request) selects(object Object) bool {
	if object == nil {
		return false
	}
	values := fields.Set{"metadata.name": object.GetName(), "metadata.namespace": object.GetNamespace()}
	if event, ok := object.(*corev1.Event); ok {
		values["involvedObject.uid"] = string(event.InvolvedObject.UID)
		values["involvedObject.kind"] = event.InvolvedObject.Kind
		values["reason"] = event.Reason
		values["type"] = event.Type
	}
	inNamespace := r.Namespace == "" || r.Namespace == object.GetNamespace()
	return inNamespace && r.labels.Matches(labels.Set(object.GetLabels())) && r.fields.Matches(values)
}
