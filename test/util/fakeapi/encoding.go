package fakeapi

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/client-go/kubernetes/scheme"
)

// servedTypes has the built-in types and those of snapshots.
var servedTypes = sync.OnceValue(func() *runtime.Scheme {
	s := runtime.NewScheme()
	utilruntime.Must(errors.Join(scheme.AddToScheme(s), snapv1.AddToScheme(s), metav1.AddMetaToScheme(s)))
	return s
})

var codecs = sync.OnceValue(func() serializer.CodecFactory { return serializer.NewCodecFactory(servedTypes()) })

var servedKinds = sync.OnceValue(func() map[schema.GroupVersionResource]schema.GroupVersionKind {
	kinds := map[schema.GroupVersionResource]schema.GroupVersionKind{}
	for kind := range servedTypes().AllKnownTypes() {
		resource, _ := meta.UnsafeGuessKindToResource(kind)
		kinds[resource] = kind
	}
	return kinds
})

// newObject returns an empty object of the request's kind, or with the suffix "List" a list of them.
func (r *Request) newObject(suffix string) (runtime.Object, error) {
	return servedTypes().New(r.Resource.GroupVersion().WithKind(servedKinds()[r.Resource].Kind + suffix))
}

// format is protobuf if the client prefers it. Clients of metadata can read lists of whole objects as JSON.
func (r *Request) format() runtime.SerializerInfo {
	mediaType := runtime.ContentTypeJSON
	if preferred, _, _ := strings.Cut(r.header.Get("Accept"), ","); preferred == runtime.ContentTypeProtobuf {
		mediaType = preferred
	}
	info, _ := runtime.SerializerInfoForMediaType(codecs().SupportedMediaTypes(), mediaType)
	return info
}

// encode sets the kind of the object, so the caller must own it.
func (r *Request) encode(object runtime.Object) []byte {
	if whole, ok := object.(Object); ok && strings.Contains(r.header.Get("Accept"), "as=PartialObjectMetadata;") {
		object = meta.AsPartialObjectMetadata(whole)
	}
	kinds, _, err := servedTypes().ObjectKinds(object)
	utilruntime.Must(err)
	object.GetObjectKind().SetGroupVersionKind(kinds[0])
	data, err := runtime.Encode(r.format().Serializer, object)
	utilruntime.Must(err)
	return data
}

// Refuse returns the response for an error.
func (r *Request) Refuse(err error) *http.Response {
	failure, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok {
		failure = apierrors.NewInvalid(servedKinds()[r.Resource].GroupKind(), r.Name, nil) // A patch didn't apply.
		failure.ErrStatus.Message = err.Error()
	}
	return r.respond(int(failure.ErrStatus.Code), new(failure.ErrStatus))
}

func (r *Request) respond(code int, object runtime.Object) *http.Response {
	return r.stream(code, io.NopCloser(bytes.NewReader(r.encode(object))))
}

func (r *Request) stream(code int, body io.ReadCloser) *http.Response {
	return &http.Response{
		StatusCode:    code,
		ContentLength: -1,
		Body:          body,
		Header: http.Header{
			"Content-Type": {r.format().MediaType},
			"Date":         {time.Now().UTC().Format(http.TimeFormat)},
		},
	}
}
